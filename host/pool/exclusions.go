package pool

import (
	"cmp"
	"net/url"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/host/pool/health"
	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/pool/poolconfig"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"github.com/dodona-project/dodona/sdk/worker/target"
)

// This file derives the routings and sites that avoid a proxy from its failed URL checks.

// urls lists the targets and the URL of the EGRESS check, which has no routing.
func (a admission) urls() []routed {
	if a.EgressURL == "" {
		return a.targets
	}
	return append(slices.Clip(a.targets), routed{Target: poolconfig.Target{URL: a.EgressURL, SiteOnly: true}})
}

// exclusions lists the configured URLs that a proxy has not passed.
func (a admission) exclusions(h *statev1.ProxyHealth) (all []*statev1.DeniedTarget) {
	for _, t := range a.urls() {
		if at, found := findDenied(h, t.routing, t.URL); found {
			all = append(all, h.Denied[at])
		}
	}
	return all
}

// isCheckURL reports whether an exclusion is from a check.url or check.egress.url.
func (a admission) isCheckURL(d *statev1.DeniedTarget) bool {
	return slices.ContainsFunc(a.urls(), func(t routed) bool { return t.SiteOnly && t.routing == d.Routing && t.URL == d.Url })
}

// siteOnly reports whether an exclusion applies to its URL's site rather than to its routing.
func (a admission) siteOnly(d *statev1.DeniedTarget) bool {
	return d.SiteFailure != proxyFailure && !d.Pending && a.isCheckURL(d)
}

// siteOf returns the host name of a valid URL, spelled as gateways spell their targets.
func siteOf(raw string) string {
	u, err := url.Parse(raw)
	if err != nil {
		return ""
	}
	if to, err := target.ParseHost(u.Hostname()); err == nil {
		return to.Host()
	}
	return u.Hostname()
}

// finding returns what a proxy's record needs of its health.
func (a admission) finding(p health.Proxy) ownership.Finding {
	f := ownership.Finding{State: p.State, LastError: p.Health.LastError, ReachesNoSite: a.reachesNoSite(p.Health)}
	for _, d := range a.exclusions(p.Health) {
		if a.siteOnly(d) {
			f.DeniedSites = append(f.DeniedSites, siteOf(d.Url))
		} else {
			f.Denied = append(f.Denied, d.Routing)
		}
	}
	slices.Sort(f.Denied)
	slices.Sort(f.DeniedSites)
	f.Denied, f.DeniedSites = slices.Compact(f.Denied), slices.Compact(f.DeniedSites)
	return f
}

// restricted reports whether a URL check keeps a routing or a site from using a proxy.
func restricted(s *statev1.ProxyState) bool { return len(s.DeniedRoutings)+len(s.DeniedSites) > 0 }

// exclusionText names the routings and sites that avoid a proxy after a failed check, with the causes.
func (a admission) exclusionText(h *statev1.ProxyHealth) string {
	var parts []string
	for _, d := range a.exclusions(h) {
		switch {
		case a.siteOnly(d):
			parts = append(parts, "not used for "+siteOf(d.Url)+": "+d.Reason)
		case d.Reason != "":
			parts = append(parts, "excluded from routing "+d.Routing+": "+d.Reason)
		}
	}
	return strings.Join(parts, "; ")
}

// avoidances describes the exclusions for the API.
func (a admission) avoidances(h *statev1.ProxyHealth) (all []*controlplanev1.Avoidance) {
	for _, d := range a.exclusions(h) {
		v := &controlplanev1.Avoidance{Kind: controlplanev1.Avoidance_KIND_URL_CHECK, Url: publicURL(d.Url), Reason: cmp.Or(d.Reason, "not passed yet")}
		if a.siteOnly(d) {
			v.Site = siteOf(d.Url)
		} else {
			v.Routing = d.Routing
		}
		all = append(all, v)
	}
	return all
}
