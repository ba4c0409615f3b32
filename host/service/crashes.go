package service

import (
	"slices"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store"
)

// maxCrashes is how many crashes are kept per service.
const maxCrashes = 256

func crashesKey(service string) string { return "svc/" + service + "/crashes" }

// Crashes returns the recent endpoint failures of a service that has had a rollout.
func (p *Plane) Crashes(tx store.ReadTx, service string) (*statev1.Crashes, error) {
	var log statev1.Crashes
	_, err := loadDerived(tx, crashesKey(service), &log)
	return &log, err
}

// editCrashes changes the crash log of a service whose weights a rollout set.
func (p *Plane) editCrashes(tx store.Tx, service string, edit func(log *statev1.Crashes, canary string)) error {
	var w statev1.Weights
	if _, err := loadDerived(tx, weightsKey(service), &w); err != nil || w.RolloutId == "" || len(w.Weights) == 0 {
		return err
	}
	old, err := p.Crashes(tx, service)
	if err != nil {
		return err
	}
	log := proto.CloneOf(old)
	edit(log, w.Weights[0].Variant)
	if proto.Equal(old, log) {
		return nil
	}
	log.Crashes = log.Crashes[max(0, len(log.Crashes)-maxCrashes):]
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
	if !live(was) {
		return nil
	}
	return p.editCrashes(tx, service, func(log *statev1.Crashes, canary string) {
		crash := &statev1.Crash{EndpointId: was.Endpoint.Id, Variant: was.Endpoint.Variant, AtMs: tx.Now().UnixMilli()}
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

// noteUpdate records a departure that the endpoint announced itself.
func (p *Plane) noteUpdate(tx store.Tx, service string, was, next *statev1.EndpointState) error {
	switch {
	case next.Failed:
		return p.noteDeparture(tx, service, was, crashed)
	case next.Draining:
		return p.noteDeparture(tx, service, was, drained)
	}
	return nil
}

// noteRegistration settles a lost connection: it was a crash if another process
// now has the endpoint's ID, and was not if the same process is back.
func (p *Plane) noteRegistration(tx store.Tx, service string, previous *statev1.Lease, was, next *statev1.EndpointState) error {
	if was != nil {
		// Mass-failure protection keeps the lease of a broken stream, detached.
		if previous.GetDetached() && !previous.GetRemembered() && was.InstanceId != next.InstanceId {
			return p.noteDeparture(tx, service, was, crashed)
		}
		return p.noteUpdate(tx, service, was, next)
	}
	if next.Failed { // it crashed before it could serve
		return p.noteDeparture(tx, service, &statev1.EndpointState{Endpoint: next.Endpoint}, crashed)
	}
	if next.InstanceId == 0 {
		return nil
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
