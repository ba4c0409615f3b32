package pool

import (
	"cmp"
	"slices"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/healthcheck"
	"github.com/dodona-project/dodona/host/pool/health"
	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/pool/poolconfig"
)

// admission adds an upstream's URL checks to the state machine of package health. A new proxy
// must pass them before its first use, and they replace BASIC for a proxy that has never
// passed it. A proxy that was admitted before a URL was configured stays in use until it fails.
type admission struct {
	poolconfig.Check
	targets []routed
	gated   bool // every routing of the upstream has a target
}

// reduce applies an observation to a copy of p.
func (a admission) reduce(r healthcheck.Rules, p health.Proxy, s health.Seen) health.Proxy {
	p.Health = proto.CloneOf(p.Health)
	if p.State == ownership.New {
		p.Health.Unadmitted, p.Health.NoHandshake = true, p.Health.NoHandshake || !p.Health.Unadmitted
	}
	if p.Health.Unadmitted {
		a.excludeUnchecked(p.Health)
	}
	responded := s.Level != health.Basic && (s.Good || s.Site == siteRefused)
	if responded && s.Counts && a.reachesNoSite(p.Health) { // its exit is back
		p.Health.EjectedUntilMs = min(p.Health.EjectedUntilMs, s.AtMs)
	}
	if s.Site != proxyFailure {
		return a.siteFailed(r, p, s)
	}
	passed, before := s.Counts && s.Good, p
	switch {
	case s.Level == health.Basic && passed:
		p.Health.NoHandshake = false
	case s.Level == health.Basic && a.waivesBasic(p.Health):
		return p
	}
	p = health.Reduce(r, a.levels(), p, s)
	if s.Level != health.Basic && s.Counts {
		a.endSiteFailure(r, p.Health, s)
	}
	if s.Level == health.Target && s.Counts {
		recordVerdict(p.Health, s)
		if a.targetsDecide(p.Health) && (passed || a.failsEveryTarget(p.Health)) {
			asBasic := s
			asBasic.Level = health.Basic
			p = health.Reduce(r, a.levels(), p, asBasic)
		}
	}
	switch h := p.Health; {
	case !h.Unadmitted || !passed:
	case s.Level == health.Target || !a.gated && (!a.Basic || h.BasicGood > 0) && (a.EgressURL == "" || h.EgressGood > 0):
		p.State, h.Unadmitted, h.LastError = ownership.Available, false, ""
	default: // another check must pass first
		p.State, h.LastError = before.State, before.Health.LastError
	}
	if a.reachesNoSite(p.Health) {
		return holdEjection(before, p)
	}
	return p
}

// levels lists the upstream's own checks.
func (a admission) levels() (enabled []controlplanev1.CheckLevel) {
	if a.Basic {
		enabled = append(enabled, health.Basic)
	}
	if a.EgressURL != "" {
		enabled = append(enabled, health.Egress)
	}
	return enabled
}

// targetsDecide reports whether TARGET checks stand in for BASIC.
func (a admission) targetsDecide(h *statev1.ProxyHealth) bool {
	awaited := h.Unadmitted && a.gated
	return h.NoHandshake || !a.Basic || awaited
}

// failsEveryTarget reports whether each target excludes a proxy for a failure of its own.
func (a admission) failsEveryTarget(h *statev1.ProxyHealth) bool {
	return !slices.ContainsFunc(a.targets, func(t routed) bool {
		at, found := findDenied(h, t.routing, t.URL)
		return !found || h.Denied[at].SiteFailure != proxyFailure
	})
}

// passedOwnChecks reports whether a new proxy has passed the checks of its upstream, and at least one.
// BasicGood is no evidence, because a failed TARGET check resets it.
func passedOwnChecks(c poolconfig.Check, h *statev1.ProxyHealth) bool {
	basic, egress := h.Unadmitted && !h.NoHandshake, h.EgressGood > 0
	return (basic || egress) && (basic || !c.Basic) && (egress || c.EgressURL == "")
}

// waivesBasic reports whether a proxy is in use on the strength of its TARGET checks alone.
func (a admission) waivesBasic(h *statev1.ProxyHealth) bool {
	return h.NoHandshake && !h.Unadmitted && len(a.targets) > 0
}

// excludeUnchecked adds a pending exclusion for each target that has none.
func (a admission) excludeUnchecked(h *statev1.ProxyHealth) {
	// A proxy that was listed or enabled again must pass the URLs whose sites failed before.
	h.Denied = slices.DeleteFunc(h.Denied, func(d *statev1.DeniedTarget) bool { return d.SiteFailure != proxyFailure })
	h.FailedTraffic = false
	for _, t := range a.targets {
		if at, found := findDenied(h, t.routing, t.URL); !found {
			h.Denied = slices.Insert(h.Denied, at, &statev1.DeniedTarget{Routing: t.routing, Url: t.URL, Pending: true})
		}
	}
}

// recordVerdict lifts a pending exclusion, or records the cause of an exclusion. Only the first
// cause is kept, so that repeated failures do not rewrite the proxy.
func recordVerdict(h *statev1.ProxyHealth, s health.Seen) {
	switch at, found := findDenied(h, s.Routing, s.URL); {
	case found && !s.Good:
		h.Denied[at].Reason = cmp.Or(h.Denied[at].Reason, s.Reason)
	case found && h.Denied[at].Pending:
		h.Denied = slices.Delete(h.Denied, at, at+1)
	}
}

func findDenied(h *statev1.ProxyHealth, routing, url string) (at int, found bool) {
	return slices.BinarySearchFunc(h.Denied, routing, func(d *statev1.DeniedTarget, _ string) int {
		return cmp.Or(cmp.Compare(d.Routing, routing), cmp.Compare(d.Url, url))
	})
}
