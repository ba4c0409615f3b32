package pool

import (
	"net/http"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/healthcheck"
	"github.com/dodona-project/dodona/host/pool/health"
	"github.com/dodona-project/dodona/host/pool/ownership"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// This file has the rule for a URL check that fails at its site after the proxy's admission.
// The proxy's own connection and login worked, so its state does not get worse: it takes traffic
// to find that it fails at several sites and works at none (see exitEvidence). A proxy that a
// gateway ejects for that is SUSPECT until a trial request succeeds or a URL check gets a response.

const (
	proxyFailure    = controlplanev1.SiteFailure_SITE_FAILURE_UNSPECIFIED
	siteRefused     = controlplanev1.SiteFailure_SITE_FAILURE_REFUSED
	siteUnreachable = controlplanev1.SiteFailure_SITE_FAILURE_UNREACHABLE
)

// blame adds to the result of a URL check whose failure it is, and updates the count in o.Run.
// The run of a proxy's own failure leaves out the site's failures before it.
func blame(p health.Proxy, o healthcheck.Sighting, s health.Seen) health.Seen {
	if !o.Counts {
		return s
	}
	admitted := p.State != ownership.New && !p.Health.Unadmitted
	if admitted && !o.Good {
		s.Site = siteFailure(o)
	}
	if o.Good || s.Site != proxyFailure {
		o.Run.ProxyFailures = 0
		return s
	}
	o.Run.ProxyFailures = min(o.Run.ProxyFailures+1, o.Run.Failures)
	s.Run = proto.CloneOf(o.Run)
	s.Run.Failures = o.Run.ProxyFailures
	s.Altered = o.Status != 0 || o.ErrorClass == controlplanev1.ErrorClass_ERROR_CLASS_TLS
	return s
}

// siteFailure returns the probe's verdict. The usual refusals need none.
func siteFailure(o healthcheck.Sighting) controlplanev1.SiteFailure {
	switch {
	case o.SiteFailure == siteRefused, o.SiteFailure == siteUnreachable:
		return o.SiteFailure
	case o.Status == http.StatusForbidden, o.Status == http.StatusTooManyRequests:
		return siteRefused
	}
	return proxyFailure
}

// siteFailed records a site's failure in p.Health once it is confirmed, and counts the check as
// a successful handshake.
func (a admission) siteFailed(r healthcheck.Rules, p health.Proxy, s health.Seen) health.Proxy {
	h := p.Health
	at, found := findDenied(h, s.Routing, s.URL)
	if s.Believed && s.Run.Failures >= r.Fall {
		if !found {
			h.Denied = slices.Insert(h.Denied, at, &statev1.DeniedTarget{Routing: s.Routing, Url: s.URL})
		}
		if d := h.Denied[at]; d.SiteFailure != s.Site {
			d.SiteFailure, d.Reason = s.Site, s.Reason
		}
	}
	if s.Level == health.Target && found {
		recordVerdict(h, s)
	}
	h.CheckedMs, h.LastError = s.AtMs, s.Reason
	handshake := s
	handshake.Good = true
	if s.Level == health.Target {
		mustPass := found && h.Denied[at].Pending
		if mustPass || !a.targetsDecide(h) {
			return p
		}
		handshake.Level = health.Basic
	}
	next := health.Reduce(r, a.levels(), p, handshake)
	next.Health.LastError = s.Reason
	if s.Site == siteUnreachable && !a.reachesOtherSite(h, s) {
		return holdEjection(p, next)
	}
	return next
}

// endSiteFailure updates a URL's exclusion after a success, or a failure of the proxy itself.
func (a admission) endSiteFailure(r healthcheck.Rules, h *statev1.ProxyHealth, s health.Seen) {
	at, found := findDenied(h, s.Routing, s.URL)
	confirmed := s.Believed && s.Run.Failures >= r.Fall
	if !found || !s.Good && !confirmed {
		return
	}
	d := h.Denied[at]
	if s.Level == health.Egress || s.Good && a.siteOnly(d) {
		h.Denied = slices.Delete(h.Denied, at, at+1)
		return
	}
	if !s.Good && d.SiteFailure != proxyFailure {
		d.Reason = s.Reason
	}
	d.SiteFailure = proxyFailure
	if s.Altered && a.isCheckURL(d) {
		d.Pending = true // a later timeout must not return it to the routing
	}
}

// holdEjection keeps checks from restoring a proxy that a gateway found to work at no site.
func holdEjection(before, after health.Proxy) health.Proxy {
	if before.Health.FailedTraffic && before.State != ownership.Available && after.State == ownership.Available {
		after.State = ownership.Suspect // eligible for a trial request
		after.Health.FailedTraffic, after.Health.EjectedUntilMs = true, before.Health.EjectedUntilMs
		after.Health.LastError = before.Health.LastError
	}
	return after
}

// reachesOtherSite reports whether a URL besides that of s still responds through a proxy.
func (a admission) reachesOtherSite(h *statev1.ProxyHealth, s health.Seen) bool {
	return slices.ContainsFunc(a.urls(), func(t routed) bool { return t.URL != s.URL && responds(h, t) })
}

func responds(h *statev1.ProxyHealth, t routed) bool {
	at, found := findDenied(h, t.routing, t.URL)
	return !found || h.Denied[at].SiteFailure == siteRefused
}

// reachesNoSite reports whether a proxy's exit may be down: no URL responds through it. If it
// passes BASIC, check.targets alone decide only about their routings.
func (a admission) reachesNoSite(h *statev1.ProxyHealth) bool {
	if slices.ContainsFunc(a.urls(), func(t routed) bool { return responds(h, t) }) {
		return false
	}
	return slices.ContainsFunc(a.exclusions(h), func(d *statev1.DeniedTarget) bool {
		return d.SiteFailure == siteUnreachable && (a.siteOnly(d) || a.targetsDecide(h))
	})
}

// waitAfterSiteFailure returns the time to the next check. Once the failure is confirmed, the site
// gets no more checks than one that works.
func waitAfterSiteFailure(r healthcheck.Rules, p health.Proxy, run *statev1.CheckHealth) time.Duration {
	if run.Failures <= r.Fall || p.State == ownership.Unhealthy && p.Health.BasicGood+p.Health.EgressGood == 1 {
		return r.Suspect
	}
	return r.Interval
}
