package service

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/healthcheck/lastresort"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// This file applies what callers report about their connections to silent endpoints, so that they stop
// using an address before another program takes it.

// reachedLately is how long a report shows that some caller can connect to a silent endpoint.
const reachedLately = 3 * useResolution

// noteReach drops the silent endpoints that are closed or unreachable, unless other callers still use
// them. It reports whether the snapshot has changed, and the caller must then touch the service.
func noteReach(tx store.Tx, service string, problems *donav1.RoutingProblems) (changed bool, err error) {
	state, err := lastresort.Load(tx, service)
	if err != nil || len(state.Silent) == 0 {
		return false, err
	}
	rule, err := loadTCPRule(tx, service)
	if err != nil {
		return false, err
	}
	before, now := proto.CloneOf(state), tx.Now()
	var gone []string
	for _, s := range state.Silent {
		id := s.Endpoint.GetId()
		inUse := s.ServedMs > s.SinceMs && now.Sub(time.UnixMilli(s.ServedMs)) < 2*useResolution
		unreachable := slices.Contains(problems.UnreachableEndpoints, id) && !s.Endpoint.GetMtls()
		switch {
		case unreachable && now.Sub(lastReached(s)) < reachedLately: // only that caller is cut off
			if now.Sub(time.UnixMilli(s.ConfirmedMs)) >= useResolution {
				s.ConfirmedMs, changed = now.UnixMilli(), true
			}
		case unreachable, slices.Contains(problems.ClosedEndpoints, id):
			if !inUse {
				gone = append(gone, id)
			}
		case !slices.Contains(problems.ReachableEndpoints, id):
		case rule != nil: // these callers report their sessions, and send no probes
			markServed(s, now)
		default:
			markReached(s, now)
		}
	}
	if !proto.Equal(before, state) {
		if err := store.Save(tx, lastresort.Key(service), state); err != nil {
			return false, err
		}
	}
	dropped, err := dropSilent(tx, service, func(s *statev1.SilentEndpoint) bool { return slices.Contains(gone, s.Endpoint.GetId()) })
	return changed || dropped, err
}

func lastReached(s *statev1.SilentEndpoint) time.Time {
	return time.UnixMilli(max(s.SinceMs, s.ReachedMs))
}

// markReached records a connection, unless there has been a gap in which another program could take the address.
func markReached(s *statev1.SilentEndpoint, now time.Time) {
	if gap := now.Sub(lastReached(s)); gap >= useResolution && gap < silentTTL {
		s.ReachedMs = now.UnixMilli()
	}
}
