package service

import (
	"cmp"

	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// inspects returns a service's inspect setting. inRollout means that a rollout may be live.
func inspects(tx store.ReadTx, service string, inRollout bool) (bool, error) {
	var latest statev1.Rollout
	if inRollout {
		if err := records.LoadOptional(tx, records.Key(service), &latest); err != nil {
			return false, err
		}
	}
	var template donav1.StartRolloutRequest
	var history statev1.VariantHistory
	_, templateErr := stored.LoadDerived(tx, templateKey(service), &template)
	_, err := stored.LoadDerived(tx, variantsKey(service), &history)
	return records.Inspects(&latest, &template, &history), cmp.Or(templateErr, err)
}

// registerInspect records the inspect setting of an endpoint. As with bake, a later version can change
// it, while a service file still overrides it.
func (p *Plane) registerInspect(tx store.Tx, service string, beat *donav1.EndpointHeartbeat) error {
	if beat.Inspect == nil || beat.Reconnected { // or an older version would restore its own setting
		return nil
	}
	history, err := p.VariantHistory(tx, service)
	if err != nil || history.RegisteredInspect == beat.GetInspect() {
		return err
	}
	history.RegisteredInspect = beat.GetInspect()
	return p.PutVariantHistory(tx, service, history)
}

// reportErrors records the error counts of a heartbeat, which may be nil. isFirst means that its
// process has just started.
func reportErrors(tx store.Tx, service, variant string, counts *donav1.ErrorCounts, isFirst bool) error {
	if counts == nil {
		return nil
	}
	switch inspect, err := inspects(tx, service, true); {
	case err != nil:
		return err
	case !inspect:
		return records.ClearAppErrors(tx, service)
	}
	return records.ReportAppErrors(tx, service, variant, counts, isFirst)
}

// noteInspectChange publishes a new snapshot if the next template, which may be nil, changes the setting.
func (p *Plane) noteInspectChange(tx store.Tx, service string, next *donav1.StartRolloutRequest) error {
	current, currentErr := inspects(tx, service, false)
	history, err := p.VariantHistory(tx, service)
	if err := cmp.Or(currentErr, err); err != nil || current == records.Inspects(nil, next, history) {
		return err
	}
	return p.Republish(tx, service)
}

// routeWatch is set whenever callers sample, which tells them that this host evaluates their copies,
// and whenever they inspect.
func routeWatch(tx store.ReadTx, service string, weights []*donav1.VariantWeight, history *statev1.VariantHistory) (*donav1.RouteWatch, error) {
	samples := len(weights) > 0 && weights[0].VisitorKey != ""
	inspect, err := inspects(tx, service, samples && weights[0].UnderAnalysis)
	if err != nil || !samples && !inspect {
		return nil, err
	}
	watch := &donav1.RouteWatch{}
	if samples {
		watch = cmp.Or(history.GetSuspicions().GetWatch(), watch)
	}
	watch.Inspect = inspect
	return watch, nil
}
