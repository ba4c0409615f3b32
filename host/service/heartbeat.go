package service

import (
	"cmp"
	"context"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

var _ session.SteadyPlane = (*Plane)(nil)

// Beat updates the endpoint's weight from the heartbeat and its reported calls. It returns
// Aborted if the endpoint's record is corrupt: registering again replaces it.
func (p *Plane) Beat(tx store.Tx, lease *statev1.Lease, payload proto.Message) error {
	_, err := p.BeatSteady(tx, lease, payload)
	return err
}

// BeatSteady implements [session.SteadyPlane].
func (p *Plane) BeatSteady(tx store.Tx, lease *statev1.Lease, payload proto.Message) (steady bool, err error) {
	beat := payload.(*donav1.EndpointHeartbeat)
	key := endpointKey(lease.Scope, lease.Id)
	var old statev1.EndpointState
	version, damaged, err := stored.LoadOld(tx, key, &old)
	if damaged {
		return false, refusal.New(refusal.Aborted, "the stored record of this endpoint is corrupt: register again")
	}
	if err != nil || version == 0 {
		return false, err
	}
	if err := reportErrors(tx, lease.Scope, old.Endpoint.GetVariant(), beat.Errors, false); err != nil {
		return false, err
	}
	if err := connections.NotePlaintextCallers(tx, lease.Scope, beat.PlaintextCallers); err != nil {
		return false, err
	}
	if err := p.Connections.Edit(tx, lease.Scope).Confirm(&old, beat.AppliedPrimaries); err != nil {
		return false, err
	}
	if err := noteCertificate(tx, lease, beat, &old); err != nil {
		return false, err
	}
	// Most heartbeats change nothing, so compare before copying the record.
	reported := statev1.EndpointState{
		Endpoint: old.Endpoint, RegisteredMs: old.RegisteredMs,
		Draining: beat.Draining || beat.Failed, Capacity: cmp.Or(beat.Capacity, old.Capacity),
	}
	weight, settled, err := p.weigh(tx, lease, &reported)
	if err != nil {
		return false, err
	}
	if weight == old.Endpoint.LbWeight && reported.Draining == old.Draining && beat.Failed == old.Failed &&
		beat.Failure == old.Failure && reported.Capacity == old.Capacity {
		return settled && p.Routine(beat), nil
	}
	next := proto.CloneOf(&old)
	next.Endpoint.LbWeight, next.Draining, next.Failed, next.Capacity = weight, reported.Draining, beat.Failed, reported.Capacity
	next.Failure = beat.Failure
	if err := store.Save(tx, key, next); err != nil {
		return false, err
	}
	if err := p.noteUpdate(tx, lease.Scope, &old, next); err != nil || unseen(&old, next) {
		return false, err
	}
	return false, p.touch(tx, lease.Scope, endpointChange(&old, next))
}

// Routine implements [session.SteadyPlane].
func (p *Plane) Routine(payload proto.Message) bool {
	beat := payload.(*donav1.EndpointHeartbeat)
	hasNews := beat.Errors != nil || len(beat.PlaintextCallers) > 0 || beat.AppliedPrimaries != nil
	hasNews = hasNews || beat.Certificate != nil
	return !beat.Draining && !beat.Failed && !hasNews
}

// WatchInputs implements [session.SteadyPlane]. Replacing or ending a lease always writes
// its endpoint.
func (p *Plane) WatchInputs(ctx context.Context) *store.Changes {
	const prefix = "svc/"
	return store.WatchKeys(ctx, p.store, prefix, func(key string) (string, bool) {
		service, rest, _ := strings.Cut(key[len(prefix):], "/")
		kind, id, _ := strings.Cut(rest, "/")
		if kind != "ep" && kind != "calls" {
			return "", false
		}
		return service + "/" + id, true
	})
}
