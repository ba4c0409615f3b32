package connections

import (
	"slices"

	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const maxUnconfirmedCallers = 32

// LastSwitch describes the latest switch of a service's primary, or returns nil if there was none.
func (m *Manager) LastSwitch(tx store.ReadTx, service string) (*donav1.PrimarySwitch, error) {
	record, err := Load(tx, service)
	if err != nil || record.Handover == nil {
		return nil, err
	}
	handover := record.Handover
	if isUndone(handover, record.Tcp) {
		return nil, nil
	}
	last := &donav1.PrimarySwitch{Epoch: handover.Epoch, PendingPrimaries: handover.Successors}
	var callers []callerledger.Follower
	if slices.ContainsFunc(handover.Former, func(f *statev1.FormerPrimary) bool { return !f.Fenced }) {
		if callers, err = callerledger.Followers(tx, service); err != nil {
			return nil, err
		}
	}
	var required uint64 // the epoch from which a caller uses no unfenced endpoint
	for _, former := range handover.Former {
		isLatest := former.Epoch == handover.Epoch
		if isLatest {
			last.Former = append(last.Former, former.Endpoint.GetId())
		}
		mayUseIt := func(c callerledger.Follower) bool { return c.Epoch < former.Epoch }
		matters := isLatest || slices.ContainsFunc(callers, mayUseIt)
		if former.Fenced || !matters {
			continue
		}
		e, err := m.services.Endpoint(tx, service, former.Endpoint.GetId())
		if err := corruption.Ignore(err); err != nil {
			return nil, err
		}
		last.Unfenced = append(last.Unfenced, describeUnfenced(record.Tcp, idOf(former.Endpoint), e))
		required = max(required, former.Epoch)
	}
	for _, c := range callers {
		switch {
		case c.Epoch >= required:
		case len(last.UnconfirmedCallers) < maxUnconfirmedCallers:
			last.UnconfirmedCallers = append(last.UnconfirmedCallers, c.Name)
		default:
			last.MoreUnconfirmedCallers++
		}
	}
	return last, nil
}

// isUndone reports whether a host of 0.10.0, which records no switch, has made a former primary one again.
func isUndone(handover *statev1.Handover, rule *statev1.TcpRule) bool {
	return slices.ContainsFunc(handover.Former, func(former *statev1.FormerPrimary) bool {
		hadToStop := former.Fenced || former.Awaited
		return hadToStop && hasPrimary(rule, idOf(former.Endpoint))
	})
}

// describeUnfenced says why a former primary has not confirmed. e is nil unless it is registered.
func describeUnfenced(rule *statev1.TcpRule, former primaryID, e *statev1.EndpointState) *donav1.UnfencedEndpoint {
	unfenced := &donav1.UnfencedEndpoint{Id: former.id}
	switch {
	case hasPrimary(rule, former):
		unfenced.Reason = "it is still the primary of other callers"
	case e == nil || e.Endpoint.Region != former.region:
		unfenced.Reason = "its dona has stopped or cannot reach the hosts"
	case !e.Endpoint.Mtls:
		unfenced.Reason = "it does not run with --mtls"
	case !e.EnforcesPrimary:
		unfenced.Reason = "its dona is of an earlier release"
	default:
		unfenced.Reason, unfenced.MayConfirm = "its dona has not confirmed the switch", true
	}
	return unfenced
}
