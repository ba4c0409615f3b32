//go:build linux

package gateway

import (
	"net/http"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// limiting serves each exit five times, and then asks it to wait longer than any test runs.
func limiting() siteRules {
	used := map[int]int{}
	return siteRules{retryAfter: "1800", status: func(exit int, _ *http.Request) int {
		used[exit]++
		if used[exit] > 5 {
			return http.StatusTooManyRequests
		}
		return http.StatusOK
	}}
}

// expectHeldBack checks that the gateway answers by itself, and that nothing reaches the site.
func (p *servedPool) expectHeldBack(site *loggingSite) {
	p.t.Helper()
	got := p.get(site.URL)
	if log := site.takeLog(); len(log) > 0 || got.status == http.StatusOK {
		p.t.Errorf("the site logged %v, and the client got %+v", log, got)
	}
	if p.way != "HTTP" { // a failed tunnel shows no headers, so request the same host without TLS
		got = p.get("http://" + site.Listener.Addr().String())
	}
	seconds, _ := strconv.Atoi(got.retryAfter)
	if got.status != http.StatusTooManyRequests || seconds < 900 || seconds > 1802 {
		p.t.Errorf("the client got %+v, want 429 and the rest of half an hour", got)
	}
}

func TestRetryAfterPausesEachExit(t *testing.T) {
	test := func(t *testing.T, p *servedPool) {
		site, other := p.startSite(limiting()), p.startSite(siteRules{})
		if failed := p.crawl(site, 40); len(failed) > 0 {
			t.Errorf("pages failed within the site's limit: %+v", failed)
		}
		log := site.takeLog()
		refused := log[http.StatusTooManyRequests]
		for sent := 0; len(distinct(refused)) < len(allExits) && sent < len(allExits); sent++ {
			p.crawl(site, 1)
			refused = append(refused, site.takeLog()[http.StatusTooManyRequests]...)
		}
		slices.Sort(refused)
		if !slices.Equal(refused, allExits) {
			t.Errorf("the site sent 429 to exits %v, want each once", refused)
		}
		p.expectHeldBack(site)
		p.expectExits(other, allExits)
	}
	t.Parallel()
	t.Run("defaults", func(t *testing.T) { forEachWay(t, test) })
	t.Run("ban statuses", func(t *testing.T) {
		systest.Long(t)
		test(t, servePool(t, "HTTP", "--ban-status", "403,429"))
	})
}

func TestExitsReturnAfterTheirPause(t *testing.T) {
	forEachWay(t, func(t *testing.T, p *servedPool) {
		paused, early := map[int]time.Time{}, make(chan int, 1000)
		site := p.startSite(siteRules{retryAfter: "2", status: func(exit int, _ *http.Request) int {
			at, known := paused[exit]
			if !known {
				paused[exit] = time.Now()
				return http.StatusTooManyRequests
			}
			if time.Since(at) < 2*time.Second {
				early <- exit
			}
			return http.StatusOK
		}})
		var served []int
		systest.Until(t, "the site to serve every exit", func() bool {
			if failed := p.crawl(site, 1); len(failed) > 0 {
				t.Fatalf("a request did not wait for the pause: %+v", failed)
			}
			served = append(served, site.takeLog()[http.StatusOK]...)
			return slices.Equal(distinct(served), allExits)
		})
		if len(early) > 0 {
			t.Errorf("%d requests arrived during a pause, the first through exit %d", len(early), <-early)
		}
	})
}

func TestPauseOfOneAccount(t *testing.T) {
	systest.Long(t)
	p := servePool(t, "HTTP")
	site := p.startSite(siteRules{retryAfter: "1800", status: func(_ int, r *http.Request) int {
		if r.Header.Get("Cookie") == "user=greedy" {
			return http.StatusTooManyRequests
		}
		return http.StatusOK
	}})
	for range 2 * len(allExits) {
		if got := p.send(http.MethodGet, site.URL, "", http.Header{"Cookie": {"user=greedy"}}); got.status != http.StatusTooManyRequests {
			t.Fatalf("the limited account got %+v", got)
		}
	}
	if refused := site.takeLog()[http.StatusTooManyRequests]; len(distinct(refused)) != len(refused) {
		t.Errorf("the site sent 429 to exits %v, want each at most once", refused)
	}
	if got := p.send(http.MethodGet, site.URL, "", http.Header{"Cookie": {"user=modest"}}); got.status != http.StatusOK {
		t.Errorf("another account got %+v", got)
	}
	p.expectExits(site, allExits)
}

func TestPerSiteLimitsEachExit(t *testing.T) {
	forEachWay(t, func(t *testing.T, p *servedPool) {
		site, other := p.startSite(siteRules{}), p.startSite(siteRules{})
		for range 3 * len(allExits) {
			if got := p.get(site.URL); got.status != http.StatusOK {
				t.Fatalf("a request within the limit got %+v", got)
			}
		}
		served := slices.Sorted(slices.Values(site.takeLog()[http.StatusOK]))
		if want := slices.Sorted(slices.Values(slices.Repeat(allExits, 3))); !slices.Equal(served, want) {
			t.Errorf("the site served exits %v, want each three times", served)
		}
		p.expectHeldBack(site)
		p.expectExits(other, allExits)
	}, "--per-site", "3/30m")
}

func TestPerSiteDelaysRequests(t *testing.T) {
	forEachWay(t, func(t *testing.T, p *servedPool) {
		site, began := p.startSite(siteRules{}), time.Now()
		if failed := p.crawl(site, 3*len(allExits)); len(failed) > 0 {
			t.Errorf("requests did not wait for their turn: %+v", failed)
		}
		if served := site.takeLog()[http.StatusOK]; len(served) > len(allExits)*periods(began, time.Second) {
			t.Errorf("the site served exits %v in %v", served, time.Since(began))
		}
	}, "--per-site", "1/1s")
}

func TestPerSiteWithAFirewall(t *testing.T) {
	forEachWay(t, func(t *testing.T, p *servedPool) {
		site := p.startSite(siteRules{resets: allExits[4:]})
		if failed := p.crawl(site, 24); len(failed) > 1 {
			t.Errorf("retries did not wait for the working exits: %+v", failed)
		}
	}, "--per-site", "1/1s")
}
