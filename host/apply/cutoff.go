package apply

import (
	"context"
	"slices"

	"github.com/dodona-project/dodona/host/residency/boundaries"
)

// guardFor returns nil if the plan is forced, or can cut off no caller.
func (p *plan) guardFor(ctx context.Context) (*boundaries.Guard, error) {
	guarded := func(s step) bool { return boundaries.Guards(s.request) }
	if p.request.Force || !slices.ContainsFunc(p.steps, guarded) {
		return nil, nil
	}
	p.readGuard.Do(func() { p.guard, p.guardErr = boundaries.NewGuard(ctx, p.Store, p.Plane) })
	return &p.guard, p.guardErr
}

// writeGuarded is write for a transaction that will be discarded. It notes whom the plan would cut
// off, unless guard is nil.
func (t *transaction) writeGuarded(ctx context.Context, guard *boundaries.Guard) (err error) {
	if guard == nil {
		return t.write(ctx)
	}
	t.lost, err = guard.Try(t.tx, t.doc.service, func() error { return t.write(ctx) })
	return err
}

// refuseCutOff fails if one of the plans, which have been tried, would cut off a connected caller.
func refuseCutOff(plans ...*plan) error {
	var losses []boundaries.Loss
	for _, p := range plans {
		losses = append(losses, p.lost)
	}
	return boundaries.Refuse(losses...)
}
