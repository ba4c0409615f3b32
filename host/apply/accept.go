package apply

import (
	"context"
	"slices"

	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	rehearsalsettings "github.com/dodona-project/dodona/internal/spec/rehearse"
	"github.com/dodona-project/dodona/internal/spec/strict"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const acceptKey = "accept"

// acceptCodec tolerates duplicates, which the merge of two branches leaves.
func acceptCodec(p *[]string) codec {
	return list(p, comparegate.MaxAccepted, entryCodec).then(func(strict.Value) { *p = records.Union(*p) })
}

func entryCodec(entry *string) codec {
	c := text(entry, nil)
	c.read = func(v strict.Value) { *entry = rehearsalsettings.ReadAccepted(v) }
	c.schema = func() schema { return schema{"type": []string{"string", "object"}} }
	return c
}

// onlyAccepts reports whether the rollout section has no other key, as in an application's repository.
func (d *document) onlyAccepts() bool {
	return slices.Equal(d.rollout.GetOverrides().GetPaths(), []string{acceptKey})
}

// lintAcceptList reports a list, or entries, that will have no effect.
func (p *plan) lintAcceptList(ctx context.Context) error {
	switch {
	case p.base.template == nil && p.doc.onlyAccepts(): // a default template would keep dona run from creating its own
		p.doc.reportf([]string{"rollout"}, "has only accept, but the service has no rollout settings yet; start its first version, or add auto: true")
		return nil
	case len(p.rollout.GetAccept()) == 0:
		return nil
	case !comparegate.Selected(p.rollout) && !p.rollout.GetRehearse():
		p.warn("rollout.accept has no effect without the compare gate or rehearse")
	}
	var warnings []string
	err := p.Store.View(ctx, func(tx store.ReadTx) error {
		var latest statev1.Rollout
		if err := records.LoadOptional(tx, records.Key(p.doc.service), &latest); err != nil {
			return err
		}
		warnings = records.AcceptWarnings(&latest, p.rollout.Accept)
		return nil
	})
	p.result.Warnings = append(p.result.Warnings, warnings...)
	return err
}
