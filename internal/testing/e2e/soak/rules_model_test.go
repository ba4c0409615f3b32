//go:build linux

package soak

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

// This file models the rules as the manual describes them. It must import no Dodona package.

// networks are the first two bytes of the addresses in each region. The address behindNAT is in none.
var networks = map[string]string{"eu-west": "127.1", "eu-central": "127.2", "us-east": "127.3", behindNAT: "127.9"}

const behindNAT = "nat"

var (
	ruleRegions  = []string{"eu-central", "eu-west", "us-east"}
	ruleServices = []string{"pay", "rates", "stock"}

	// A caller prefers its own region, which would hide a leak. So rates and stock have only one
	// endpoint each, and pay has none in eu-west.
	ruleEndpoints = []instance{
		{"pay-eu", "pay", "v1", "eu-central"}, {"pay-us", "pay", "v1", "us-east"},
		{"rates-us", "rates", "v1", "us-east"}, {"stock-eu", "stock", "v1", "eu-west"},
	}
	// ruleCanary is rolled back, except while rules.rollingOut is set.
	ruleCanary = instance{"stock-canary", "stock", "v2", "eu-west"}

	ruleProxies = []string{"edge", "shop"}
)

// The proxies send narrowRoute to pay, and the rest of that host to rates. narrowTarget stands for
// those requests wherever a service does for the others.
const narrowRoute, narrowTarget = "rates.test/pay", "pay/narrow"

func serviceOf(target string) string {
	service, _, _ := strings.Cut(target, "/")
	return service
}

func targetsOf(caller string) []string {
	if slices.Contains(ruleProxies, caller) {
		return append(slices.Clone(ruleServices), narrowTarget)
	}
	return ruleServices
}

// delivery is a call as its server sees it.
type delivery struct {
	caller   string
	endpoint instance
	narrow   bool // it has the path of narrowRoute
	feature  bool // its caller has found the feature's flag on
}

// place is the region that a caller declares, and the key of networks from which it connects.
type place struct{ declared, network string }

func (p place) String() string { return fmt.Sprintf("region %q from %s", p.declared, p.network) }

type region struct {
	boundary   string
	hasNetwork bool
}

// serviceRules restrict nothing if they are zero.
type serviceRules struct {
	exception       bool     // from every boundary
	residency       []string // regions that may serve
	consumers       []string
	consumerRegions []string
}

// rules are everything that decides where a call may go. They are never changed in place.
type rules struct {
	regions  map[string]region // the defined ones
	services map[string]serviceRules
	places   map[string]place // by caller

	narrowRegions       []string // that may serve narrowRoute
	rollingOut, feature bool     // of stock
}

func (r rules) with(edit func(rules)) rules {
	r.regions, r.services, r.places = maps.Clone(r.regions), maps.Clone(r.services), maps.Clone(r.places)
	edit(r)
	return r
}

// regionsOf returns the defined regions to which a caller's declaration and address point, or "".
func (r rules) regionsOf(caller string) (declared, byAddress string) {
	p := r.places[caller]
	if _, defined := r.regions[p.declared]; defined {
		declared = p.declared
	}
	if r.regions[p.network].hasNetwork {
		byAddress = p.network
	}
	return declared, byAddress
}

func (r rules) hasBoundary() bool {
	return slices.ContainsFunc(ruleRegions, func(name string) bool { return r.regions[name].boundary != "" })
}

func unlisted(list []string, name string) bool { return len(list) > 0 && !slices.Contains(list, name) }

// forbids returns the rule that keeps a caller from an endpoint, or "".
func (r rules) forbids(caller string, endpoint instance) string {
	service := r.services[endpoint.service]
	declared, byAddress := r.regionsOf(caller)
	inSharedRegion := !unlisted(service.consumerRegions, r.places[caller].declared) ||
		!unlisted(service.consumerRegions, cmp.Or(declared, byAddress))
	switch {
	case unlisted(service.consumers, caller) && unlisted(service.consumers, "*"):
		return "the sharing list"
	case !inSharedRegion:
		return "the regions of the sharing rule"
	case unlisted(service.residency, endpoint.region):
		return "the residency policy"
	case service.exception || !r.hasBoundary():
		return ""
	case declared == "" && byAddress == "":
		return "the rule for unplaced callers"
	}
	for _, own := range []string{declared, byAddress} {
		if boundary := r.regions[own].boundary; boundary != "" && boundary != r.regions[endpoint.region].boundary {
			return "boundary " + boundary
		}
	}
	return ""
}

// forbidsDelivery is forbids with the rules that depend on the request or the version.
func (r rules) forbidsDelivery(d delivery) string {
	switch {
	case d.narrow && d.endpoint.service != serviceOf(narrowTarget):
		return "the ingress rule"
	case d.narrow && unlisted(r.narrowRegions, d.endpoint.region):
		return "the regions of the ingress rule"
	case d.endpoint == ruleCanary && !r.rollingOut:
		return "the rollback"
	case d.feature && !r.feature:
		return "the kill switch"
	}
	return r.forbids(d.caller, d.endpoint)
}

// allows reports whether a caller may use any endpoint for a target.
func (r rules) allows(caller, target string) bool {
	return slices.ContainsFunc(ruleEndpoints, func(e instance) bool {
		return e.service == serviceOf(target) && r.forbidsDelivery(delivery{caller: caller, endpoint: e, narrow: target == narrowTarget}) == ""
	})
}

// hidesNarrowRoute reports whether a proxy could send its requests to the broader rule's service.
func (r rules) hidesNarrowRoute() bool {
	return slices.ContainsFunc(ruleProxies, func(proxy string) bool {
		return r.forbids(proxy, ruleEndpoints[0]) == "the sharing list" && r.allows(proxy, "rates")
	})
}

// entitles reports whether a caller's calls must succeed. They may fail if a rule depends on a
// place that is in doubt.
func (r rules) entitles(caller, target string) bool {
	declared, byAddress := r.regionsOf(caller)
	first, second := r.regions[declared].boundary, r.regions[byAddress].boundary
	inTwoBoundaries := first != "" && second != "" && first != second
	confirmed := declared != "" && cmp.Or(byAddress, declared) == declared
	sharedByRegion := len(r.services[serviceOf(target)].consumerRegions) > 0
	inDoubt := inTwoBoundaries || sharedByRegion && !confirmed
	return r.allows(caller, target) && !inDoubt
}

// closed counts the pairs of one of these callers and an endpoint that before allows and after forbids.
func closed(before, after rules, callers ...string) (n int) {
	for _, caller := range callers {
		for _, e := range ruleEndpoints {
			if before.forbids(caller, e) == "" && after.forbids(caller, e) != "" {
				n++
			}
		}
	}
	return n
}

func TestRulesModel(t *testing.T) {
	const all = "[pay-eu pay-us rates-us stock-eu]"
	home, typo := place{"eu-west", "eu-west"}, place{"eu-wst", behindNAT}
	usBoundary := func(r rules) { r.regions["us-east"] = region{"us", true} }
	ratesHas := func(s serviceRules) func(rules) { return func(r rules) { r.services["rates"] = s } }
	unchanged := func(rules) {}
	for name, c := range map[string]struct {
		place place
		edit  func(rules)
		want  string
	}{
		"inside":             {home, unchanged, "[pay-eu stock-eu]"},
		"outside":            {place{"us-east", "us-east"}, unchanged, all},
		"a copied region":    {place{"us-east", "eu-west"}, unchanged, "[pay-eu stock-eu]"},
		"only declared":      {place{"eu-west", "us-east"}, unchanged, "[pay-eu stock-eu]"},
		"only an address":    {place{"", "eu-west"}, unchanged, "[pay-eu stock-eu]"},
		"two boundaries":     {place{"us-east", "eu-west"}, usBoundary, "[]"},
		"unplaced":           {typo, unchanged, "[]"},
		"unplaced, exempt":   {typo, ratesHas(serviceRules{exception: true}), "[rates-us]"},
		"no boundary":        {typo, func(r rules) { clear(r.regions) }, all},
		"a deleted region":   {home, func(r rules) { delete(r.regions, "eu-central") }, "[stock-eu]"},
		"exempt, not shared": {home, ratesHas(serviceRules{exception: true, consumers: []string{"edge"}}), "[pay-eu stock-eu]"},
		"exempt, a policy":   {home, ratesHas(serviceRules{exception: true, residency: []string{"eu-west"}}), "[pay-eu stock-eu]"},
	} {
		r := initialRules().with(c.edit)
		r.places["shop"] = c.place
		var allowed []string
		for _, e := range ruleEndpoints {
			if r.forbids("shop", e) == "" {
				allowed = append(allowed, e.name)
			}
		}
		if got := fmt.Sprint(allowed); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestDeliveriesInTheRulesModel(t *testing.T) {
	payEU, payUS, rates, stock := ruleEndpoints[0], ruleEndpoints[1], ruleEndpoints[2], ruleEndpoints[3]
	withdrawn, released := initialRules(), initialRules()
	withdrawn.narrowRegions = []string{"eu-central"}
	released.rollingOut, released.feature = true, true
	for _, c := range []struct {
		rules    rules
		delivery delivery
		want     string
	}{
		{withdrawn, delivery{endpoint: payEU, narrow: true}, ""},
		{withdrawn, delivery{endpoint: payUS}, ""},
		{withdrawn, delivery{endpoint: payUS, narrow: true}, "the regions of the ingress rule"},
		{released, delivery{endpoint: rates, narrow: true}, "the ingress rule"},
		{withdrawn, delivery{endpoint: ruleCanary}, "the rollback"},
		{withdrawn, delivery{endpoint: stock, feature: true}, "the kill switch"},
		{released, delivery{endpoint: ruleCanary, feature: true}, ""},
	} {
		c.delivery.caller = "edge"
		if got := c.rules.forbidsDelivery(c.delivery); got != c.want {
			t.Errorf("%+v: got %q, want %q", c.delivery, got, c.want)
		}
	}
}
