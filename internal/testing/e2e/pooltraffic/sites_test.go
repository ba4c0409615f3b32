//go:build linux

package pooltraffic

import (
	"net/http"
	"slices"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// exitsOf returns the exits of a gateway's proxies, in order.
func (p *pool) exitsOf(g *gateway) (exits []string) {
	for _, s := range p.proxies() {
		if s.OwnerWorkerId == g.Name {
			exits = append(exits, p.exits[addressOf(s.Proxy)])
		}
	}
	slices.Sort(exits)
	return exits
}

// visit sends requests one at a time. It returns the exits that the site served, in order, and
// the number of failed requests.
func (p *pool) visit(g *gateway, protocol, login, site string, requests int) (exits []string, failed int) {
	p.served.Clear()
	for range requests {
		if status, _ := p.request(g, protocol, login, site); status != http.StatusOK {
			failed++
		}
	}
	for exit := range p.served.Range {
		exits = append(exits, exit.(string))
	}
	slices.Sort(exits)
	return exits, failed
}

// expectExits checks that every request succeeds, and that the site sees exactly these exits.
func (p *pool) expectExits(g *gateway, protocol, login, site string, want []string) {
	p.t.Helper()
	got, failed := p.visit(g, protocol, login, site, 2*p.perGateway)
	if failed > 0 || !slices.Equal(got, want) {
		p.t.Errorf("%s, %s, %s at %s: %d requests failed and the site saw %v, want %v", g.Name, protocol, login, site, failed, got, want)
	}
}

// A site starts to refuse nine of each gateway's twelve proxies, so some requests get three
// refused neighbors in a row. It returns 403 to plain requests, and drops tunnels.
func TestNeighborsFailTogether(t *testing.T) {
	const proxies, refused = 12, 9
	for _, protocol := range protocols {
		t.Run(protocol, func(t *testing.T) {
			p := startPoolOf(t, proxies)
			p.socksUsesTLS = true
			p.strictDropsTLS.Store(true)
			for _, g := range p.gateways {
				exits := p.exitsOf(g)
				p.expectExits(g, protocol, "ann", strictSite, exits)
				for _, exit := range exits[:refused] {
					p.refusedByStrict.Store(exit, true)
				}
				served, failed := p.visit(g, protocol, "ann", strictSite, 80)
				t.Logf("%s: %d requests failed", g.Name, failed)
				most := 3
				if protocol == "http" { // the page gets one retry, and each further request rules out one proxy
					most = refused - 1
				}
				if failed > most || len(served) == 0 {
					t.Errorf("%s: %d of 80 requests failed, and the site served %v", g.Name, failed, served)
				}
			}
			p.awaitEqualTotals()
			reason := map[string]string{"http": "status 403", "connect": "connection closed", "socks5": "connection closed"}[protocol]
			refusals := query(p, &controlplanev1.GetTrafficResponse{}, "pool traffic --limit 100").Refusals
			if !slices.ContainsFunc(refusals, func(r *controlplanev1.SiteRefusal) bool { return r.Ban.GetReason() == reason }) {
				t.Errorf("no ban has the reason %q: %v", reason, refusals)
			}
		})
	}
}

// A site refuses all but one of each gateway's proxies. The first gateway sees that in plain
// responses, and bob reports it to the second.
func TestBansApplyToOneSite(t *testing.T) {
	p := startPool(t)
	for _, g := range p.gateways {
		for _, exit := range p.exitsOf(g)[1:] {
			p.refusedByStrict.Store(exit, true)
		}
	}
	systest.Until(t, "the bans", func() bool {
		p.provokeBans()
		banned := 0
		for _, s := range p.proxies() {
			if len(s.Avoided) > 0 {
				banned++
			}
		}
		return banned == len(p.gateways)*(p.perGateway-1)
	})
	for _, g := range p.gateways {
		exits := p.exitsOf(g)
		for _, protocol := range protocols {
			p.expectExits(g, protocol, "bob", strictSite, exits[:1])
			p.expectExits(g, protocol, "bob", openSite, exits)
		}
	}
	p.awaitEqualTotals()
}
