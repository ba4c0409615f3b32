package shipcmd

import (
	"context"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/ship"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	noFallbackReason = "dona ship --no-fallback"
	allTraffic       = 10_000 // basis points
)

// declareNoFallback keeps requests from the old versions from the moment of the promotion, even if this
// command has been interrupted by then. Their code may not suit what --before has done to the data.
func (r *release) declareNoFallback() error {
	reason := noFallbackReason
	switch {
	case r.noFallback:
	case r.before != "" && !r.site.Joined(): // only the first machine controls the rollout
		reason = "dona ship --before"
	default:
		return nil
	}
	err := r.control("accept", &donav1.ControlRolloutRequest{
		Action: donav1.ControlRolloutRequest_ACTION_ACCEPT_DIFFERENCE, Variant: r.name,
		Differences: []string{comparison.Migration}, Reason: reason,
	})
	if isPremature(err) { // its rollback is deferred
		return nil
	}
	return err
}

// stopFallbacks stops this machine's old versions itself, because the host keeps a standby for its
// full time unless the service bakes. The weights then end the bake for the other machines.
func (r *release) stopFallbacks(ctx context.Context) error {
	if !r.noFallback {
		return nil
	}
	names, err := r.site.Versions()
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := r.stopIfReplaced(ctx, name); err != nil {
			return err
		}
	}
	if stable, err := r.stable(); err != nil || stable != r.name {
		return err // the weights would undo a later release
	}
	shares := []*donav1.VariantShare{{Variant: r.name, BasisPoints: allTraffic}}
	request := &donav1.SetWeightsRequest{Service: r.service, Shares: shares, Reason: noFallbackReason}
	_, err = cliapp.Call(r.conn, "weights of "+r.service, r.conn.Control.SetWeights, request)
	if isPremature(err) {
		r.app.Warnf("the standby keeps running on any added machines: %v", err)
		return nil
	}
	return err
}

func (r *release) stopIfReplaced(ctx context.Context, name string) error {
	if used, err := r.site.InUse(ctx, name); err != nil || !used {
		return err
	}
	if err := r.readHistory(); err != nil || r.history.Stable != r.name {
		return err
	}
	v, err := r.status(name)
	if err != nil {
		return err
	}
	if standing := r.history.Standing(v); standing != ship.Replaced && standing != ship.Rejected {
		return nil
	}
	r.changed = true
	return r.step("stop "+r.site.Unit(name), func() error { return r.site.Stop(ctx, name) })
}
