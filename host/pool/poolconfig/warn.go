package poolconfig

import (
	"fmt"
	"slices"
	"strings"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"

	"github.com/dodona-project/dodona/internal/spec/strict"
)

// Warnings says what is allowed and yet hardly meant, in the document's order:
// "key: what happens".
func (c *Config) Warnings() (warnings []string) {
	warn := func(key, format string, args ...any) {
		warnings = append(warnings, key+": "+fmt.Sprintf(format, args...))
	}
	if len(c.Upstreams) == 0 {
		warn("upstreams", "is empty, so no routing has a proxy to use")
	}
	used, targeted, matchesBody := map[string]bool{}, map[string]bool{}, map[string]bool{}
	for _, r := range c.Routings {
		for _, ref := range r.Upstreams {
			used[ref.Name] = used[ref.Name] || r.Enabled
			for _, t := range r.Targets {
				targeted[ref.Name] = targeted[ref.Name] || r.Enabled
				matchesBody[ref.Name] = matchesBody[ref.Name] || t.ExpectBody != ""
			}
		}
	}
	for i, u := range c.Upstreams {
		key := fmt.Sprintf("upstreams[%d]", i)
		if !used[u.Name] && u.ExtractReserve == 0 {
			warn(key, "no enabled routing uses %s, and none of its proxies is reserved for extraction", u.Name)
		}
		if !u.Check.Basic && u.Check.EgressURL == "" && !targeted[u.Name] {
			warn(key+".check.basic", "is false, so no proxy of %s will be used: a proxy must pass a basic check first", u.Name)
		}
		if matchesBody[u.Name] && u.Check.Probe != DefaultProbe {
			warn(key+".check.probe", "is not %s, so checks with expectBody cannot run and admit no proxy of %s", DefaultProbe, u.Name)
		}
		if strings.HasPrefix(u.Source.URL, "http://") {
			warn(key+".source.url", "is not https: the list and its credentials can be intercepted")
		}
		if u.Source.Interval > u.TTL/2 {
			warn(key+".ttl", "is %s and the list is read every %s: one or two failed reads will expire its proxies", strict.Short(u.TTL), strict.Short(u.Source.Interval))
		}
		if u.Source.Type == Static && len(u.Source.Proxies) == 0 {
			warn(key+".source.proxies", "is empty: proxies of %s come from imports only", u.Name)
		}
	}
	if c.Allocation.OutageGrace > 0 && !slices.ContainsFunc(c.Upstreams, func(u Upstream) bool { return u.Shared }) {
		warn("allocation.outageGrace", "has no effect, because no upstream is shared")
	}
	return append(warnings, c.routingWarnings()...)
}

func (c *Config) routingWarnings() (warnings []string) {
	all := "" // the enabled routing that matches everything
	for i, r := range c.Routings {
		key := fmt.Sprintf("routings[%d]", i)
		if !r.Enabled {
			continue
		}
		if all != "" {
			warnings = append(warnings, fmt.Sprintf("%s: is unreachable because the earlier routing %s matches every request", key, all))
		}
		if m := r.Match; all == "" && len(m.Hosts)+len(m.Ports)+len(m.Clients)+len(m.Methods) == 0 {
			all = r.Name
		}
		if !slices.ContainsFunc(r.Upstreams, func(ref Ref) bool {
			u, ok := c.Upstream(ref.Name)
			return ok && u.Enabled
		}) {
			warnings = append(warnings, key+".upstreams: none of them is enabled")
		}
		if names := r.unweighted(); len(names) > 0 {
			warnings = append(warnings, fmt.Sprintf("%s.upstreams: the weight of %s has no effect, because weights apply only within a priority; to split traffic by weight, remove the priorities or set strategy: %s",
				key, strings.Join(names, " and "), DefaultStrategy))
		}
		if r.OnUnavailable == controlplanev1.OnUnavailable_ON_UNAVAILABLE_DIRECT {
			warnings = append(warnings, key+".onUnavailable: is direct: without a proxy, targets see the gateway's own address")
		}
		if r.TargetPolicy.AllowPrivate {
			warnings = append(warnings, key+".targetPolicy.allowPrivate: is true: clients can reach private and loopback addresses through the gateway")
		}
	}
	return warnings
}

// unweighted lists the upstreams whose weight is cancelled by the strategy that their priorities
// imply, because no other upstream has the same priority.
func (r *Routing) unweighted() (names []string) {
	if r.StrategySet || r.Strategy != PriorityStrategy {
		return nil
	}
	for _, ref := range r.Upstreams {
		alone := !slices.ContainsFunc(r.Upstreams, func(o Ref) bool { return o.Name != ref.Name && o.Priority == ref.Priority })
		if alone && ref.Weight > 1 {
			names = append(names, ref.Name)
		}
	}
	return names
}
