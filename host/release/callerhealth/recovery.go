package callerhealth

import (
	"context"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// reviewInterval is how often a tracker looks at the endpoints of the services with an alarm.
const reviewInterval = 10 * time.Second

// ServingEndpoints returns the eligible endpoints of the variants that should get a service's
// requests, given its current snapshot.
func ServingEndpoints(tx store.ReadTx, plane Plane, config *donav1.ConfigSnapshot) (serving []*statev1.EndpointState, err error) {
	weights, _, err := plane.Weights(tx, config.Service)
	if err != nil {
		return nil, err
	}
	d := diagnosis{status: &donav1.StatusReply{Config: config}}
	usable := map[string]bool{}
	for _, e := range config.Endpoints {
		usable[e.Id] = d.usable(e)
	}
	for _, variant := range d.expected(weights) {
		if !d.eligible(variant) {
			continue
		}
		instances, err := plane.Instances(tx, config.Service, variant)
		if err != nil {
			return nil, err
		}
		serving = append(serving, slices.DeleteFunc(instances, func(e *statev1.EndpointState) bool { return !usable[e.Endpoint.GetId()] })...)
	}
	return serving, nil
}

// reviewAlarms ends the outages that have had no requests for failureTTL, if something can
// serve. Silence alone is no recovery, because callers give up on a service that is down.
func (t *Tracker) reviewAlarms(ctx context.Context) {
	downAt := map[string]time.Time{}
	for service := range t.lasting() {
		downAt[service] = t.downAt[service]
		var state recovery
		err := t.store.View(ctx, func(tx store.ReadTx) (err error) {
			_, state, err = t.recovery(tx, service)
			return err
		})
		switch {
		case err != nil: // the store has its own alarm, and the next review tries again
		case state == down:
			downAt[service] = time.Now()
		case state == recovered:
			_ = t.store.Update(ctx, store.Soft, func(tx store.Tx) error { return t.endOutage(tx, service) }) // likewise
		}
	}
	t.downAt = downAt
}

// recovery is the state of a service with an outage.
type recovery int

const (
	failing   recovery = iota // its last failure is recent, or was the last word on every endpoint
	down                      // no endpoint can serve
	recovered                 // it is quiet, and has an endpoint that is not known to fail
)

func (t *Tracker) recovery(tx store.ReadTx, service string) (*statev1.CallerLog, recovery, error) {
	log, err := load(tx, service)
	if err != nil {
		return nil, failing, err
	}
	endpoints, err := t.services.Serving(tx, service)
	switch {
	case err != nil:
		return nil, failing, err
	case len(endpoints) == 0:
		return log, down, nil
	case age(log.Outage.GetLastUnix()) <= failureTTL:
		return log, failing, nil
	}
	for _, e := range endpoints {
		// An error does not describe an endpoint that has registered or become healthy since.
		validFor := min(tx.Now().Sub(time.UnixMilli(e.RegisteredMs)), time.Since(t.downAt[service]))
		failed := slices.ContainsFunc(log.Errors, func(last *donav1.EndpointError) bool {
			return last.EndpointId == e.Endpoint.GetId() && age(last.Unix) <= validFor+time.Second // Unix is rounded down
		})
		if !failed {
			return log, recovered, nil
		}
	}
	return log, failing, nil
}

func (t *Tracker) endOutage(tx store.Tx, service string) error {
	log, state, err := t.recovery(tx, service)
	if err != nil || state != recovered || log.Outage == nil {
		return err
	}
	log.Outage = nil
	return save(tx, service, log)
}
