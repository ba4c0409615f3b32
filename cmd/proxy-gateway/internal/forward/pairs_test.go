package forward_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/worker"
)

// ejections lists the proxies that the gateway has blamed for all sites.
func (g *gateway) ejections() (ids []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, o := range g.outcomes {
		if o.Verdict == controlplanev1.Outcome_VERDICT_EJECTED || o.Verdict == controlplanev1.Outcome_VERDICT_PROXY {
			ids = append(ids, o.ProxyID)
		}
	}
	return ids
}

// exitsOf returns how many proxies carry a site's requests.
func (e *exits) exitsOf(site string) int {
	e.served.Clear()
	for range 2 * len(e.refused) {
		if !e.visit(site, "/") {
			e.t.Errorf("a request to %s failed", site)
		}
	}
	n := 0
	for range e.served.Range {
		n++
	}
	return n
}

func TestFailuresAtSomeSitesCostOnlyThosePairs(t *testing.T) {
	for _, mode := range failureModes {
		for _, sites := range []int{1, 4} {
			t.Run(fmt.Sprint(mode.method, " ", mode.name, " at ", sites), func(t *testing.T) {
				e := startExits(t, 8, mode, donav1.Algorithm_ALGORITHM_ROUND_ROBIN, nil)
				e.rule.BanStatuses = nil
				e.warmUp()
				e.exitsOf("other.example")
				for i := range 6 {
					e.refused[i].Store(true)
				}
				for i := range 60 * sites {
					e.visit(fmt.Sprint("shop", i%sites, ".example"), "/")
					e.clock.Add(int64(100 * time.Millisecond))
				}
				if got := e.exitsOf("other.example"); got != 8 || len(e.ejections()) > 0 {
					t.Errorf("another site has %d exits; blamed %v", got, e.ejections())
				}
				if e.Ejected() == 0 {
					t.Error("no pair is suspended")
				}
			})
		}
	}
}

func TestProxyThatWorksNowhereIsEjected(t *testing.T) {
	for _, mode := range failureModes[:7] {
		t.Run(mode.method+" "+mode.name, func(t *testing.T) {
			e := startExits(t, 4, mode, donav1.Algorithm_ALGORITHM_ROUND_ROBIN, nil)
			e.warmUp()
			e.refused[1].Store(true)
			for i := range 60 {
				if !e.visit(fmt.Sprint("shop", i, ".example"), "/") {
					t.Fatalf("request %d failed", i)
				}
			}
			want := []string{"p01"}
			if mode.name == "ban" { // refusals never count
				want = nil
			}
			if got := slices.Compact(e.ejections()); !slices.Equal(got, want) {
				t.Errorf("blamed %v, want %v", got, want)
			}
		})
	}
}

// A site that refuses a proxy must not keep it from returning to the others.
func TestTrialPrefersASiteThatHasNotFailed(t *testing.T) {
	e := startExits(t, 4, failureModes[1], donav1.Algorithm_ALGORITHM_ROUND_ROBIN, nil)
	e.refused[1].Store(true)
	visitAll := func() {
		for i := range 30 {
			e.visit(fmt.Sprint("shop", i/5%3, ".example"), "/")
		}
	}
	visitAll()
	if len(e.ejections()) == 0 {
		t.Fatal("the proxy was not ejected")
	}
	e.clock.Add(int64(10 * time.Second))
	visitAll()
	if got := e.exitsOf("other.example"); got != 4 {
		t.Errorf("another site has %d exits", got)
	}
}

func TestCheckURLExcludesOnlyItsSite(t *testing.T) {
	e := startExits(t, 4, failureModes[0], donav1.Algorithm_ALGORITHM_ROUND_ROBIN, nil)
	for _, c := range []struct {
		denied []string
		exits  int
	}{{[]string{"p00", "p02", "p03"}, 1}, {[]string{"p00", "p01", "p02", "p03"}, 4}} {
		routing := worker.Routing{Name: "all", OnUnavailable: fail, DeniedAt: map[string][]string{"shop.example": c.denied}}
		e.view.set(&rule{Routing: routing, proxies: e.rule.proxies})
		if shop, other := e.exitsOf("shop.example"), e.exitsOf("other.example"); shop != c.exits || other != 4 {
			t.Errorf("%v denied: the site has %d exits, and another %d", c.denied, shop, other)
		}
	}
}

func TestProxyReturnsThroughASiteWhereItIsSuspended(t *testing.T) {
	e := startExits(t, 4, failureModes[1], donav1.Algorithm_ALGORITHM_ROUND_ROBIN, nil)
	e.refused[1].Store(true)
	for i := range 60 {
		e.visit(fmt.Sprint("shop", i/20, ".example"), "/")
	}
	if len(e.ejections()) == 0 {
		t.Fatal("the proxy was not ejected")
	}
	e.refused[1].Store(false)
	e.clock.Add(int64(time.Minute))
	e.exitsOf("shop0.example")
	if got := e.exitsOf("shop0.example"); got != 4 {
		t.Errorf("the site has %d exits", got)
	}
}
