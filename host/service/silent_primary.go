package service

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/healthcheck/lastresort"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"github.com/dodona-project/dodona/sdk/dona/digest"
)

// The hosts cannot tell a dead database from one that only they cannot reach, and its callers have no
// other. So a primary that is silent, or that fails the hosts' probe, stays in their snapshot. It is an
// ordinary endpoint there, because callers stop using a last resort that has refused a connection.

// unconfirmedPrimary lists a primary that may serve although the hosts cannot confirm it, because the probe
// has ejected it or it is silent. The endpoint is eligible. silentMS is ConnectionRules.primary_silent_unix_ms.
func (s *Snapshot) unconfirmedPrimary(tx store.ReadTx, id, region string) (_ []*item[*donav1.Endpoint], silentMS int64, err error) {
	state, err := lastresort.Load(tx, s.Config.Service)
	if err != nil {
		return nil, 0, err
	}
	at, registered := findEndpoint(s.stored, id)
	if registered && !s.stored[at].ejected { // it has itself reported that it cannot serve
		return nil, 0, nil
	}
	for _, candidate := range s.lastResortEndpoints(state.Silent) {
		if e := candidate.Endpoint; e.Id == id && e.Region == region {
			listed := &item[*donav1.Endpoint]{id: e.Id, message: e, hash: digest.EndpointItem(e)}
			return []*item[*donav1.Endpoint]{listed}, max(candidate.SilentUnixMs, candidate.ConfirmedUnixMs), nil
		}
	}
	return nil, 0, nil
}

// only returns a list with just the endpoint that has an ID and a region, or an empty one.
func only(endpoints []*item[*donav1.Endpoint], id, region string) []*item[*donav1.Endpoint] {
	if at, found := findEndpoint(endpoints, id); found && endpoints[at].message.Region == region {
		return endpoints[at : at+1]
	}
	return nil
}

// loadTCPRule returns nil for any other service, and for one whose record is corrupt.
func loadTCPRule(tx store.ReadTx, service string) (*statev1.TcpRule, error) {
	record, err := connections.Load(tx, service)
	if err != nil {
		return nil, corruption.Ignore(err)
	}
	return record.Tcp, nil
}

// noteSilentTCPCalls records whether callers can connect to the silent endpoints of a TCP service, and
// reports whether it has dropped one. The caller must then touch the service.
func noteSilentTCPCalls(tx store.Tx, service string, calls []*donav1.CallOutcome) (dropped bool, err error) {
	succeeded, err := unregisteredOutcomes(tx, service, calls)
	if err != nil || len(succeeded) == 0 {
		return false, err
	}
	rule, err := loadTCPRule(tx, service)
	if err != nil || rule == nil {
		return false, err
	}
	state, err := lastresort.Load(tx, service)
	if err != nil {
		return false, err
	}
	before := proto.CloneOf(state)
	var abandoned []string
	for _, s := range state.Silent {
		success, called := succeeded[s.Endpoint.GetId()]
		switch {
		case !called:
		case success:
			markServed(s, tx.Now())
		case markFailed(s, tx.Now()) > silentTTL && !s.Endpoint.GetMtls():
			// This is no restart, and without mTLS, callers would not notice that another program has taken the address.
			abandoned = append(abandoned, s.Endpoint.GetId())
		}
	}
	if !proto.Equal(before, state) {
		if err := store.Save(tx, lastresort.Key(service), state); err != nil {
			return false, err
		}
	}
	return dropSilent(tx, service, func(s *statev1.SilentEndpoint) bool { return slices.Contains(abandoned, s.Endpoint.GetId()) })
}

// markFailed records a failed call, and returns for how long callers have kept failing. They were idle
// during a longer pause than maxFailureGap, so that begins a new run.
func markFailed(s *statev1.SilentEndpoint, now time.Time) time.Duration {
	const maxFailureGap = silentTTL / 2
	if s.FailingSinceMs == 0 || now.Sub(time.UnixMilli(s.FailedMs)) > maxFailureGap {
		s.FailingSinceMs = now.UnixMilli()
	}
	s.FailedMs = now.Truncate(time.Second).UnixMilli() // which limits the writes
	return now.Sub(time.UnixMilli(s.FailingSinceMs))
}

// unregisteredOutcomes maps each called endpoint that is not registered to whether any call has succeeded.
func unregisteredOutcomes(tx store.ReadTx, service string, calls []*donav1.CallOutcome) (map[string]bool, error) {
	succeeded := map[string]bool{}
	for _, c := range calls {
		if c.EndpointId != "" && !c.LastResort {
			succeeded[c.EndpointId] = succeeded[c.EndpointId] || c.Success
		}
	}
	for id := range succeeded {
		record, err := tx.Get(endpointKey(service, id))
		if err != nil {
			return nil, err
		}
		if record.Exists() {
			delete(succeeded, id)
		}
	}
	return succeeded, nil
}
