package service

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/healthcheck/lastresort"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// An endpoint is silent if its lease ended without a deregistration. It leaves the
// snapshot's endpoints, but its application may still serve, so it is kept as a last resort.

// useResolution limits how often reports of last-resort calls are written.
const useResolution = 10 * time.Second

// addressKey uses a hash, because an address can exceed the store's key length.
func addressKey(address string) string {
	sum := sha256.Sum256([]byte(address))
	return "address/" + hex.EncodeToString(sum[:])
}

// retireEndpoint keeps the endpoint of an ended lease as silent, or releases its address.
func retireEndpoint(tx store.Tx, lease *statev1.Lease, old *statev1.EndpointState, reason session.Reason) error {
	service, e := lease.Scope, old.Endpoint
	if e.GetWorker() { // it has no address
		return nil
	}
	if lost := reason == session.Broken || reason == session.Expired; !lost || old.Draining && !old.Failed {
		return releaseAddress(tx, service, e)
	}
	if _, err := tx.GetMany(addressKey(e.Address), lastresort.Key(service)); err != nil {
		return err // prefetch, for one round trip
	}
	if owned, err := ownsAddress(tx, service, e); err != nil || !owned {
		return err
	}
	// The owner record is best-effort, so it may be missing.
	if err := store.Save(tx, addressKey(e.Address), &statev1.AddressOwner{Service: service, EndpointId: e.Id}); err != nil {
		return err
	}
	state, err := lastresort.Load(tx, service)
	if err != nil {
		return err
	}
	keepCertificate(state, old.Certificate)
	e = proto.CloneOf(e)
	e.SilentCertificate = old.Certificate.GetFingerprint()
	state.Silent = slices.DeleteFunc(state.Silent, func(s *statev1.SilentEndpoint) bool { return s.Endpoint.GetId() == e.Id })
	if len(state.Silent) >= maxLastResort {
		if err := dropOldestSilent(tx, service, state); err != nil {
			return err
		}
	}
	now := tx.Now().UnixMilli()
	state.Silent = append(state.Silent, &statev1.SilentEndpoint{Endpoint: e, Identity: lease.Identity, RegisteredMs: old.RegisteredMs, SinceMs: now, ServedMs: now, Replica: old.Replica})
	return store.Save(tx, lastresort.Key(service), state)
}

// dropOldestSilent makes room in state, but not at the cost of a primary.
func dropOldestSilent(tx store.Tx, service string, state *statev1.LastResortState) error {
	rule, err := loadTCPRule(tx, service)
	if err != nil {
		return err
	}
	at := max(0, slices.IndexFunc(state.Silent, func(s *statev1.SilentEndpoint) bool { return !connections.IsPrimary(rule, s.Endpoint) }))
	oldest := state.Silent[at]
	state.Silent = slices.Delete(state.Silent, at, at+1)
	return releaseAddress(tx, service, oldest.Endpoint)
}

// dropSilent removes the silent endpoints that match. If there were any, the caller must
// touch the service.
func dropSilent(tx store.Tx, service string, match func(*statev1.SilentEndpoint) bool) (dropped bool, err error) {
	state, err := lastresort.Load(tx, service)
	if err != nil {
		return false, err
	}
	var kept []*statev1.SilentEndpoint
	var gone []*donav1.Endpoint
	var keys []string
	for _, s := range state.Silent {
		if match(s) {
			gone, keys = append(gone, s.Endpoint), append(keys, addressKey(s.Endpoint.GetAddress()))
		} else {
			kept = append(kept, s)
		}
	}
	if len(gone) == 0 {
		return false, nil
	}
	if _, err := tx.GetMany(keys...); err != nil {
		return false, err // prefetch, for one round trip
	}
	for _, e := range gone {
		if err := releaseAddress(tx, service, e); err != nil {
			return false, err
		}
	}
	state.Silent = kept
	return true, saveSilent(tx, service, state)
}

// saveSilent deletes a record that has nothing of a silent endpoint left.
func saveSilent(tx store.Tx, service string, state *statev1.LastResortState) error {
	if len(state.Silent)+len(state.Certificates) == 0 {
		return tx.Delete(lastresort.Key(service))
	}
	return store.Save(tx, lastresort.Key(service), state)
}

// claimAddress makes a new or changed endpoint the owner of its address, and drops the
// silent endpoints that had its address or ID. old may be nil. The caller touches service.
func (p *Plane) claimAddress(tx store.Tx, service string, old, e *donav1.Endpoint) error {
	if e.Worker {
		return nil
	}
	var owner statev1.AddressOwner
	if _, err := stored.LoadDerived(tx, addressKey(e.Address), &owner); err != nil {
		return err
	}
	sameAddress := func(s *statev1.SilentEndpoint) bool { return s.Endpoint.GetAddress() == e.Address }
	if owner.Service != "" && owner.Service != service {
		dropped, err := dropSilent(tx, owner.Service, sameAddress)
		if dropped && err == nil {
			err = corruption.Ignore(p.touch(tx, owner.Service, change{urgent: true}))
		}
		if err != nil {
			return err
		}
	}
	if _, err := dropSilent(tx, service, func(s *statev1.SilentEndpoint) bool { return sameAddress(s) || s.Endpoint.GetId() == e.Id }); err != nil {
		return err
	}
	if err := dropCertificates(tx, service, func(c *statev1.EndpointCertificate) bool { return c.EndpointId == e.Id }); err != nil {
		return err
	}
	if old != nil {
		if err := releaseAddress(tx, service, old); err != nil {
			return err
		}
	}
	return store.Save(tx, addressKey(e.Address), &statev1.AddressOwner{Service: service, EndpointId: e.Id})
}

// ownsAddress reports whether no other endpoint has registered the address since e did.
func ownsAddress(tx store.ReadTx, service string, e *donav1.Endpoint) (bool, error) {
	var owner statev1.AddressOwner
	_, err := stored.LoadDerived(tx, addressKey(e.GetAddress()), &owner)
	return owner.Service == "" || owner.Service == service && owner.EndpointId == e.GetId(), err
}

func releaseAddress(tx store.Tx, service string, e *donav1.Endpoint) error {
	if owned, err := ownsAddress(tx, service, e); err != nil || !owned {
		return err
	}
	return tx.Delete(addressKey(e.GetAddress()))
}

// prefetchAddresses reads the address records of endpoint records in one round trip.
func prefetchAddresses(tx store.ReadTx, endpoints []store.Record) error {
	var keys []string
	for _, rec := range endpoints {
		var state statev1.EndpointState
		if stored.Parse("", rec.Value, &state) == nil {
			keys = append(keys, addressKey(state.Endpoint.Address))
		}
	}
	_, err := tx.GetMany(keys...)
	return err
}

// noteLastResortCalls records that callers use a last resort, and which silent endpoints
// still serve them.
func noteLastResortCalls(tx store.Tx, service string, calls []*donav1.CallOutcome) error {
	if !slices.ContainsFunc(calls, (*donav1.CallOutcome).GetLastResort) {
		return nil
	}
	state, err := lastresort.Load(tx, service)
	if err != nil {
		return err
	}
	now, changed := tx.Now().UnixMilli(), false
	refresh := func(ms *int64) {
		if now-*ms >= useResolution.Milliseconds() {
			*ms, changed = now, true
		}
	}
	refresh(&state.UsedMs)
	served, variants := map[string]bool{}, map[string]int64{}
	for variant, ms := range state.ServedMs {
		if lastresort.InUse(state, variant, tx.Now()) {
			variants[variant] = ms
		}
	}
	for _, c := range calls {
		if c.LastResort && c.Success && c.Code != "404" { // any server that took over the address returns that
			ms := variants[c.Variant]
			refresh(&ms)
			served[c.EndpointId], variants[c.Variant] = true, ms
		}
	}
	state.ServedMs = variants
	for _, s := range state.Silent {
		if served[s.Endpoint.GetId()] {
			changed = markServed(s, tx.Now()) || changed
		}
	}
	if !changed {
		return nil
	}
	return store.Save(tx, lastresort.Key(service), state)
}

// markServed records a successful call: the first one immediately, also after a failure.
func markServed(s *statev1.SilentEndpoint, now time.Time) (changed bool) {
	isNews := s.ServedMs == s.SinceMs || s.FailingSinceMs != 0
	if !isNews && now.Sub(time.UnixMilli(s.ServedMs)) < useResolution {
		return false
	}
	s.ServedMs, s.FailingSinceMs = now.UnixMilli(), 0
	markReached(s, now)
	return true
}
