package apply

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/config/strict"
	"github.com/dodona-project/dodona/host/internal/state/rollouts"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/comparison"
	rehearsalsettings "github.com/dodona-project/dodona/internal/rehearsal/settings"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const acceptKey = "accept"

// acceptCodec tolerates duplicates, which the merge of two branches leaves.
func acceptCodec(p *[]string) codec {
	return list(p, comparison.MaxAccepted, entryCodec).then(func(strict.Value) { *p = rollouts.Union(*p) })
}

func entryCodec(entry *string) codec {
	c := text(entry, nil)
	c.read = func(v strict.Value) { *entry = rehearsalsettings.ReadAccepted(v) }
	c.schema = func() schema { return schema{"type": []string{"string", "object"}} }
	return c
}

// onlyAccepts reports whether a rollout section has no other key. It then changes only the list, so
// that a repository can have one without repeating or replacing the other settings.
func onlyAccepts(section strict.Value) bool {
	pair := section.Node().Content
	return section.IsMapping() && len(pair) == 2 && pair[0].Value == acceptKey
}

func (d *document) onlyAccepts() (only bool) {
	d.inspect(false, func(root strict.Value) { only = d.rollout != nil && onlyAccepts(locate(root, "rollout")) })
	return only
}

// withAcceptList returns a copy of a template, which may be nil, with the document's list.
func (p *plan) withAcceptList(template *donav1.StartRolloutRequest) *donav1.StartRolloutRequest {
	template = proto.CloneOf(cmp.Or(template, p.doc.rollout))
	template.Accept = p.doc.rollout.Accept
	return template
}

// authored returns the part of a step's request that the caller wrote, and must be allowed to.
func (p *plan) authored(request proto.Message) proto.Message {
	if template, ok := request.(*donav1.StartRolloutRequest); ok && p.doc.onlyAccepts() {
		return &donav1.StartRolloutRequest{Service: template.Service, Accept: template.Accept}
	}
	return request
}

// lintAcceptList reports a list, or entries, that will have no effect.
func (p *plan) lintAcceptList(ctx context.Context) error {
	switch {
	case p.base.template == nil && p.doc.onlyAccepts(): // a default template would keep dona run from creating its own
		p.doc.reportf([]string{"rollout"}, "has only accept, but the service has no rollout settings yet; start its first version, or add auto: true and gate: compare")
		return nil
	case len(p.rollout.GetAccept()) == 0:
		return nil
	case !comparison.Selected(p.rollout) && !p.rollout.GetRehearse():
		p.warn("rollout.accept has no effect without gate: compare or rehearse")
	}
	var warnings []string
	err := p.Store.View(ctx, func(tx store.ReadTx) error {
		var latest statev1.Rollout
		if err := rollouts.LoadOptional(tx, rollouts.Key(p.doc.service), &latest); err != nil {
			return err
		}
		warnings = rollouts.AcceptWarnings(&latest, p.rollout.Accept)
		return nil
	})
	p.result.Warnings = append(p.result.Warnings, warnings...)
	return err
}
