package client

import (
	"math/bits"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// guardFailures is how many of a variant's last 32 calls must fail before it is suspect.
const guardFailures = 5

// canaryGuard stands in for rollout analysis while no host can act on this client's reports.
// It moves the client's traffic off a canary that fails at least twice as often as stable,
// and back if stable then does no better, or a host takes over. A new snapshot replaces it.
type canaryGuard struct {
	variant          string
	normal, avoiding *state

	mu             sync.Mutex
	canary, stable recentCalls
}

// recentCalls holds the outcomes of the last 32 calls.
type recentCalls struct {
	failed uint32 // one bit per call
	count  int
}

func (r *recentCalls) add(success bool) {
	if r.failed, r.count = r.failed<<1, min(r.count+1, 32); !success {
		r.failed |= 1
	}
}

func (r *recentCalls) failures() int { return bits.OnesCount32(r.failed) }

func (r *recentCalls) rate() float64 { return float64(r.failures()) / float64(max(r.count, 1)) }

// useStale routes by the held snapshot, marked as stale. Only the watch calls it.
func (s *Service) useStale() {
	s.routeBy(s.held.snapshot.Config(), &state{program: s.held.program, stale: true})
}

// routeBy makes a state of a snapshot current, with a guard if it has a canary.
func (s *Service) routeBy(config *donav1.ConfigSnapshot, normal *state) {
	normal.silent, normal.monitoring = silences(config), monitoringOf(config.Weights)
	s.settings.Store(newSettings(config, normal.program))
	s.calls.Restricted.Store(len(config.GetResidency().GetAllowedRegions()) > 0)
	s.extensions.notify()
	s.calls.Routes.Update(config.Weights)
	var guard *canaryGuard
	if at := slices.IndexFunc(config.Weights, (*donav1.VariantWeight).GetUnderAnalysis); at >= 0 {
		canary := config.Weights[at].Variant
		if program, err := s.compile(demote(config, canary)); err == nil {
			guard = &canaryGuard{variant: canary, normal: normal, avoiding: &state{program: program, stale: normal.stale, silent: normal.silent, monitoring: normal.monitoring}}
		}
	}
	if old := s.guard.Load(); guard != nil && old != nil && old.variant == guard.variant && s.current.Load() == old.avoiding {
		old.mu.Lock()
		guard.canary, guard.stable = old.canary, old.stable // so that one more failure is enough
		old.mu.Unlock()
	}
	s.guard.Store(guard)
	s.current.Store(normal)
	s.silence.follow()
	s.noteRules(normal)
}

// demote returns a snapshot in which a canary's endpoints are only a last resort.
func demote(config *donav1.ConfigSnapshot, canary string) *donav1.ConfigSnapshot {
	r := &donav1.LastResort{}
	proto.Merge(r, config.LastResort)
	r.Canary = canary
	for _, e := range config.Endpoints {
		if e.Variant == canary && e.LbWeight > 0 {
			r.Endpoints = append(r.Endpoints, &donav1.LastResortEndpoint{Endpoint: e, Cause: donav1.LastResortEndpoint_CAUSE_UNHEALTHY})
		}
	}
	return withLastResort(config, r)
}

func (g *canaryGuard) observe(s *Service, variant string, success bool) {
	if !g.normal.stale && !s.client.reporter.Unattended(s.name) {
		if s.current.Load() == g.avoiding {
			s.current.CompareAndSwap(g.avoiding, g.normal)
		}
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if variant == g.variant {
		g.canary.add(success)
		if !success && g.canary.failures() >= guardFailures && g.canary.rate() >= 2*g.stable.rate() && s.current.CompareAndSwap(g.normal, g.avoiding) {
			s.client.opts.Log.Warn("avoiding a failing canary until a host can roll it back", "service", s.name, "variant", g.variant)
		}
		return
	}
	g.stable.add(success)
	if !success && g.stable.failures() >= guardFailures && g.stable.rate() >= g.canary.rate() && s.current.CompareAndSwap(g.avoiding, g.normal) {
		g.canary, g.stable = recentCalls{}, recentCalls{}
		s.client.opts.Log.Warn("using the canary again because stable fails too", "service", s.name, "variant", g.variant)
	}
}
