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

// unconfirmedEndpoints returns the endpoints that may serve although the hosts cannot confirm it: those
// that the probe has ejected, and the silent ones. They are sorted by ID, and eligible.
func (s *Snapshot) unconfirmedEndpoints(tx store.ReadTx) (all []*item[*donav1.Endpoint], err error) {
	state, err := lastresort.Load(tx, s.Config.Service)
	if err != nil {
		return nil, err
	}
	for _, candidate := range s.lastResortEndpoints(state.Silent) {
		e := candidate.Endpoint
		at, registered := findEndpoint(s.stored, e.Id)
		if !registered || s.stored[at].ejected { // any other has itself reported that it cannot serve
			all = append(all, &item[*donav1.Endpoint]{id: e.Id, message: e, hash: digest.EndpointItem(e)})
		}
	}
	return all, nil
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
		case s.FailingSinceMs == 0:
			s.FailingSinceMs = tx.Now().UnixMilli()
		case !s.Endpoint.GetMtls() && tx.Now().Sub(time.UnixMilli(s.FailingSinceMs)) > silentTTL:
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
