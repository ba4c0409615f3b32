package apply

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/residency/boundaries"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/service/flags"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/replication"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var (
	errStale   = errors.New("apply: the service changed after it was read")
	errDiscard = errors.New("apply: transaction discarded")
)

// A rejection is a step that the service's state does not allow.
type rejection struct {
	keys []string
	err  error
}

// execute runs the plan in one transaction. It is discarded unless commit is set and no
// step is rejected. Rejections become problems of the document.
func (p *plan) execute(ctx context.Context, commit bool) error {
	if len(p.result.Changes) == 0 || len(p.doc.problems) > 0 {
		return nil
	}
	durability := store.Soft
	var guard *boundaries.Guard
	var err error
	if commit {
		durability = store.Hard
	} else if guard, err = p.guardFor(ctx); err != nil {
		return err
	}
	if commit && p.isKillSwitch() {
		ctx = replication.Urgent(ctx)
	} else if p.mayUseReserve() {
		ctx = store.WithPriority(ctx, store.Critical)
	}
	var t transaction
	err = p.Plane.Flags.Transact(ctx, durability, func(tx store.Tx, w *flags.Writer) error {
		t = transaction{plan: p, tx: tx, plane: p.Plane.Within(tx), flagWriter: w}
		if err := t.writeGuarded(ctx, guard); err != nil || commit && len(t.rejected) == 0 {
			return err
		}
		return errDiscard
	})
	switch {
	case errors.Is(err, errDiscard):
		for _, r := range t.rejected {
			_ = p.doc.report(r.err, r.keys...) // returns only other errors
		}
		return nil
	case errors.Is(err, store.ErrTooLarge):
		err = refusal.New(refusal.Exhausted, "the changes exceed the store's transaction size limit; apply them in parts")
	case err == nil && p.start != nil:
		p.result.RolloutId = t.rolloutID
		p.start.Committed()
	case err == nil && p.revert != nil:
		p.result.RolloutId = t.rolloutID
	case err == nil && p.abort:
		if t.aborted(); t.deferred {
			p.noteDeferredReturn()
		}
	}
	return p.doc.report(err, "service")
}

func (p *plan) isKillSwitch() bool {
	return p.consistsOf(step.isKillSwitch)
}

// mayUseReserve reports whether each step would work in a full store if it were sent by itself.
func (p *plan) mayUseReserve() bool {
	return p.consistsOf(func(s step) bool { return s.isKillSwitch() || service.ChangesRule(s.request) })
}

func (p *plan) consistsOf(kind func(step) bool) bool {
	return p.start == nil && p.base.exists && !slices.ContainsFunc(p.steps, func(s step) bool { return !kind(s) })
}

func (s step) isKillSwitch() bool {
	req, _ := s.request.(*donav1.SetFlagRequest)
	return req.GetDelete() || req.GetRule().GetDisabled()
}

// transaction is one run of a plan. The store may run it several times.
type transaction struct {
	*plan
	tx         store.Tx
	plane      *service.Plane // bound to tx
	flagWriter *flags.Writer
	rejected   []rejection
	rolloutID  string
	aborted    func() // to call after the commit
	deferred   bool   // the abort waits for the stable variant
}

func (t *transaction) write(ctx context.Context) error {
	name := t.doc.service
	if now, err := t.load(t.tx, name); err != nil {
		return err
	} else if !now.equal(t.base) {
		return errStale
	}
	if err := t.plane.Ensure(t.tx, name); err != nil {
		return err
	}
	var flags []*donav1.SetFlagRequest
	var hold *step // goes last, as it may need the weights of the new rollout
	for _, s := range t.steps {
		if req, ok := s.request.(*donav1.SetFlagRequest); ok {
			req.Reason = t.request.Reason
			flags = append(flags, req)
		} else if strings.Join(s.keys, ".") == holdPath {
			hold = &s
		} else if err := t.note(t.call(ctx, s.request), s.keys...); err != nil {
			return err
		}
	}
	if err := t.note(t.flagWriter.Write(t.caller.Actor, flags), "flags"); err != nil {
		return err
	}
	if err := t.note(t.changeRollout(), variantKeys...); err != nil {
		return err
	}
	if hold != nil && (t.start == nil || len(t.rejected) == 0) {
		if err := t.note(t.setHold(ctx, hold.request), hold.keys...); err != nil {
			return err
		}
	}
	return t.Audit.Append(t.tx, name, t.entry())
}

// setHold removes the setting if the request has no value, because false differs from unset.
func (t *transaction) setHold(ctx context.Context, request proto.Message) error {
	if request.(*donav1.SetServicePolicyRequest).HoldNewVariants == nil {
		return t.plane.ClearHoldSetting(t.tx, t.doc.service)
	}
	return t.call(ctx, request)
}

// note collects a rejection, so that the remaining steps are checked too.
func (t *transaction) note(err error, keys ...string) error {
	if !isRejection(err) {
		return err
	}
	t.rejected = append(t.rejected, rejection{keys, err})
	return nil
}

func (t *transaction) call(ctx context.Context, request proto.Message) error {
	switch req := request.(type) {
	case *donav1.SetServicePolicyRequest:
		alreadyChecked := func(context.Context, string, *structpb.Struct) error { return nil }
		ctx = service.WithAdmin(ctx, t.caller.Admin || t.caller.Authorize == nil) // a viewer may preview any change
		return t.plane.SetPolicy(ctx, t.caller.Actor, req, alreadyChecked, alreadyChecked)
	case *donav1.SetIngressRequest:
		return t.plane.SetIngress(ctx, t.caller.Actor, req)
	case *donav1.SetSharedServiceRequest:
		return t.plane.SetShared(ctx, t.caller.Actor, req)
	}
	template, _ := request.(*donav1.StartRolloutRequest)
	return t.plane.PutRolloutTemplate(t.tx, t.doc.service, template)
}

func (t *transaction) changeRollout() (err error) {
	if t.abort {
		if t.aborted, err = t.Rollouts.AbortIn(t.tx, t.caller.Actor, t.doc.service, t.revertReason()); err != nil {
			return err
		}
		after, err := t.Rollouts.Outline(t.tx, t.doc.service)
		t.deferred = after.Active
		return err
	}
	if t.start == nil && t.revert == nil {
		return nil
	}
	if !t.base.traffic.latest.Active {
		if err := t.Delivery.CheckIdle(t.tx, t.doc.service); err != nil {
			return err
		}
	}
	if t.revert != nil {
		t.rolloutID, err = t.Rollouts.Switch(t.tx, t.caller.Actor, t.revert, t.revertReason())
		return err
	}
	t.rolloutID, err = t.start.Start(t.tx, t.caller.Actor)
	return err
}

func (p *plan) revertReason() string {
	return cmp.Or(p.request.Reason, "the desired variant was reverted to "+p.doc.variant)
}

func (p *plan) entry() audit.Entry {
	var sections []string
	for _, c := range p.result.Changes {
		section, _, _ := strings.Cut(c.Path, ".")
		sections = append(sections, section)
	}
	slices.Sort(sections)
	e := audit.Entry{Kind: "service.apply", Actor: p.caller.Actor, Detail: map[string]string{
		"changed": audit.Value(slices.Compact(sections)), "reason": p.request.Reason,
	}}
	if template := p.change("rollout").GetAfter(); template != "" { // it has no entry of its own
		e.Evidence = []audit.Evidence{{Kind: "rollout_template", Data: []byte(template[:min(len(template), audit.MaxEvidence)])}}
	}
	return e
}
