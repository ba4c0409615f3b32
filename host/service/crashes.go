package service

import (
	"cmp"
	"slices"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
)

const maxCrashes = verdict.MaxLoggedCrashes

func crashesKey(service string) string { return "svc/" + service + "/crashes" }

// Crashes returns the recent endpoint failures of a service that has had a rollout or has
// automatic rollouts.
func (p *Plane) Crashes(tx store.ReadTx, service string) (*statev1.Crashes, error) {
	var log statev1.Crashes
	_, err := stored.LoadDerived(tx, crashesKey(service), &log)
	return &log, err
}

// editCrashes changes the crash log of a service whose weights a rollout set, or whose
// next rollout may start after the failure.
func (p *Plane) editCrashes(tx store.Tx, service string, edit func(log *statev1.Crashes, canary string)) error {
	var w statev1.Weights
	_, weightsErr := stored.LoadDerived(tx, weightsKey(service), &w)
	auto, err := automatic(tx, service)
	var canary string
	if w.RolloutId != "" && len(w.Weights) > 0 {
		canary = w.Weights[0].Variant
	}
	if err := cmp.Or(weightsErr, err); err != nil || canary == "" && !auto {
		return err
	}
	old, err := p.Crashes(tx, service)
	if err != nil {
		return err
	}
	log := proto.CloneOf(old)
	edit(log, canary)
	if proto.Equal(old, log) {
		return nil
	}
	log.Crashes = log.Crashes[max(0, len(log.Crashes)-maxCrashes):]
	log.Starting = log.Starting[max(0, len(log.Starting)-maxCrashes):]
	return store.Save(tx, crashesKey(service), log)
}

// departure is how an endpoint stopped serving.
type departure int

const (
	drained      departure = iota
	crashed                // it failed a health check or reported its own failure
	disconnected           // its stream broke or expired; the process may be alive
)

// noteDeparture records that an endpoint stops serving, unless it already had.
func (p *Plane) noteDeparture(tx store.Tx, service string, was *statev1.EndpointState, how departure) error {
	if !stored.Live(was) {
		return nil
	}
	return p.editCrashes(tx, service, func(log *statev1.Crashes, canary string) {
		crash := &statev1.Crash{EndpointId: was.Endpoint.Id, Variant: was.Endpoint.Variant, AtMs: tx.Now().UnixMilli(), Detail: was.Failure}
		if how == disconnected {
			crash.InstanceId = was.InstanceId
		}
		if how != drained {
			log.Crashes = append(log.Crashes, crash)
		} else if crash.Variant == canary {
			log.CanaryDrainedMs = crash.AtMs
		}
	})
}

// starting reports whether an endpoint has announced that its health check has not passed yet.
func starting(e *statev1.EndpointState) bool {
	return e.GetDraining() && !e.Failed && e.Failure != ""
}

// noteStarting updates the list of starting endpoints. Either state may be nil.
func (p *Plane) noteStarting(tx store.Tx, service string, was, next *statev1.EndpointState) error {
	if !starting(was) && !starting(next) {
		return nil
	}
	e := cmp.Or(next, was).Endpoint
	return p.editCrashes(tx, service, func(log *statev1.Crashes, _ string) {
		entry := &statev1.Crash{EndpointId: e.Id, Variant: e.Variant, AtMs: cmp.Or(next, was).RegisteredMs, Detail: next.GetFailure()}
		log.Starting = slices.DeleteFunc(log.Starting, func(c *statev1.Crash) bool { return c.EndpointId == e.Id })
		if starting(next) {
			log.Starting = append(log.Starting, entry)
		}
	})
}

// noteUpdate records what an endpoint announced itself. was is nil for a new endpoint.
func (p *Plane) noteUpdate(tx store.Tx, service string, was, next *statev1.EndpointState) error {
	if err := p.noteStarting(tx, service, was, next); err != nil {
		return err
	}
	isNews := was == nil || stored.Live(was) || starting(was)
	switch {
	case next.Failed && isNews:
		return p.noteDeparture(tx, service, &statev1.EndpointState{Endpoint: next.Endpoint, Failure: next.Failure}, crashed)
	case next.Draining:
		return p.noteDeparture(tx, service, was, drained)
	}
	return nil
}

// noteRegistration settles a lost connection: it was a crash if another process
// now has the endpoint's ID, and was not if the same process is back.
func (p *Plane) noteRegistration(tx store.Tx, service string, previous *statev1.Lease, was, next *statev1.EndpointState) error {
	// Mass-failure protection keeps the lease of a broken stream, detached.
	broken := previous.GetDetached() && !previous.GetRemembered()
	if stored.Live(was) && broken && was.InstanceId != next.InstanceId {
		return cmp.Or(p.noteDeparture(tx, service, was, crashed), p.noteStarting(tx, service, was, next))
	}
	if err := p.noteUpdate(tx, service, was, next); err != nil || was != nil || next.Failed || next.InstanceId == 0 {
		return err
	}
	return p.editCrashes(tx, service, func(log *statev1.Crashes, _ string) {
		log.Crashes = slices.DeleteFunc(log.Crashes, func(c *statev1.Crash) bool { return c.InstanceId == next.InstanceId })
		for _, c := range log.Crashes {
			if c.EndpointId == next.Endpoint.Id {
				c.InstanceId = 0
			}
		}
	})
}
