//go:build linux

package gateway

import (
	"crypto/rand"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"
)

// firstSuspension is the default time after which a suspended pair gets a trial.
const firstSuspension = 10 * time.Second

// periods counts the periods that have begun, so that a slow machine only raises a test's limit.
func periods(since time.Time, length time.Duration) int { return 1 + int(time.Since(since)/length) }

func forbidding(exits ...int) siteRules {
	return siteRules{status: func(exit int, _ *http.Request) int {
		if slices.Contains(exits, exit) {
			return http.StatusForbidden
		}
		return http.StatusOK
	}}
}

func TestBanCostsOnlyItsSite(t *testing.T) {
	t.Parallel()
	for way := range ways {
		t.Run(way, func(t *testing.T) {
			if testing.Short() && way != "HTTP" {
				t.Skip("long test")
			}
			p := servePool(t, way)
			banning, other := p.startSite(forbidding(1, 2, 3)), p.startSite(siteRules{})
			p.expectExits(other, allExits)
			began := time.Now()
			if failed := p.crawl(banning, 48); len(failed) > 0 {
				t.Errorf("pages failed although five exits work: %+v", failed)
			}
			log := banning.takeLog()
			if refused := log[http.StatusForbidden]; len(refused) > 3*periods(began, firstSuspension) {
				t.Errorf("the site refused exits %v, want each once", refused)
			}
			if got := distinct(log[http.StatusOK]); !slices.Equal(got, allExits[3:]) {
				t.Errorf("the site served exits %v", got)
			}
			p.expectExits(other, allExits)
		})
	}
}

func TestSiteStartsToForbidMostExits(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("long test")
	}
	p := servePool(t, "HTTP")
	site, other := p.startSite(siteRules{}), p.startSite(siteRules{})
	p.expectExits(site, allExits)
	site.setRules(forbidding(allExits[2:]...))
	began := time.Now()
	if failed := p.crawl(site, 80); len(failed) > 3 {
		t.Errorf("%d pages failed: %+v", len(failed), failed)
	}
	if refused := site.takeLog()[http.StatusForbidden]; len(refused) > 2*6*periods(began, firstSuspension) {
		t.Errorf("the site refused exits %v", refused)
	}
	p.expectExits(other, allExits)
}

func TestFirewallCostsOnlyItsSite(t *testing.T) {
	forEachWay(t, func(t *testing.T, p *servedPool) {
		guarded, other := p.startSite(siteRules{}), p.startSite(siteRules{})
		p.expectExits(other, allExits)
		guarded.setRules(siteRules{resets: allExits[2:]})
		began := time.Now()
		if failed := p.crawl(guarded, 80); len(failed) > 3 {
			t.Errorf("%d pages failed: %+v", len(failed), failed)
		}
		// Each exit fails three times in a row, and once before any retry can confirm that.
		if resets := guarded.takeLog()[connectionReset]; len(resets) > 6*(3+periods(began, firstSuspension)) {
			t.Errorf("the site reset exits %v", resets)
		}
		p.expectExits(other, allExits)
		if output := p.serve.Output(); strings.Contains(output, "proxy ejected") {
			t.Errorf("one site has ejected a proxy:\n%s", output)
		}
	})
}

func TestForbiddenPageSuspendsNothing(t *testing.T) {
	forEachWay(t, func(t *testing.T, p *servedPool) {
		site := p.startSite(siteRules{status: func(_ int, r *http.Request) int {
			if r.URL.Path == "/admin" {
				return http.StatusForbidden
			}
			return http.StatusOK
		}})
		const visits = 24
		began := time.Now()
		for range visits {
			if got := p.get(site.URL + "/admin"); got.status != http.StatusForbidden || got.text != "from the site" {
				t.Fatalf("the forbidden page: %+v", got)
			}
			if failed := p.crawl(site, 2); len(failed) > 0 {
				t.Fatalf("other pages: %+v", failed)
			}
		}
		if got := len(site.takeLog()[http.StatusForbidden]); got > visits+periods(began, time.Minute) {
			t.Errorf("%d visits cost the site %d requests", visits, got)
		}
		if got := p.metric("ejections_total"); got != 0 {
			t.Errorf("%d exits were suspended", got)
		}
		p.expectExits(site, allExits)
	})
}

func TestBrokenProxyLeavesThePool(t *testing.T) {
	forEachWay(t, func(t *testing.T, p *servedPool) {
		site, other := p.startSite(siteRules{}), p.startSite(siteRules{})
		p.expectExits(site, allExits)
		for _, n := range allExits[:4] {
			p.exits[n].process.Kill()
		}
		p.startExit(3, "changed")
		p.startExit(4, "changed")
		hasLeft := func(n int) bool {
			return slices.ContainsFunc(strings.Split(p.serve.Output(), "\n"), func(line string) bool {
				return strings.Contains(line, "proxy ejected") && strings.Contains(line, "address="+p.exits[n].address)
			})
		}
		began, failures := time.Now(), 0
		// On a slow machine, the health checks may remove them first.
		for sent := 0; p.metric("proxies") > 4 && slices.ContainsFunc(allExits[:4], func(n int) bool { return !hasLeft(n) }); sent++ {
			if sent == 200 {
				t.Fatalf("broken exits are still in the pool:\n%s", p.serve.Output())
			}
			if p.get(site.URL+"/"+rand.Text()).status != http.StatusOK {
				failures++
			}
		}
		if failures > 2 {
			t.Errorf("%d requests failed although four exits work", failures)
		}
		before := p.metric("retries_total")
		p.expectExits(other, allExits[4:])
		if got := p.metric("retries_total") - before; got > 4*(periods(began, firstSuspension)-1) {
			t.Errorf("the first site needed %d retries, and another one %d more", before, got)
		}
	})
}
