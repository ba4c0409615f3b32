package pool_test

import (
	"slices"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/internal/refusal"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// banAt reports that a site has banned proxies in the routing "all" for ten minutes.
func (w *world) banAt(site string, ids ...string) {
	w.t.Helper()
	b := &controlplanev1.OutcomeBatch{WorkerId: "reporter", SessionId: site, Sequence: 1}
	for _, id := range ids {
		b.Outcomes = append(b.Outcomes, &controlplanev1.Outcome{
			ProxyId: id, Routing: "all", TargetHost: site, Status: 403, Verdict: controlplanev1.Outcome_VERDICT_BANNED, EjectedMs: 600_000, SiteBan: true,
		})
	}
	w.must(w.p.Totals().Count(w.ctx, []*controlplanev1.OutcomeBatch{b}))
}

func (w *world) extractForRouting(key string, count uint32) (ids []string, err error) {
	resp, err := w.p.Extract(w.ctx, operator, &controlplanev1.ExtractRequest{IdempotencyKey: key, Routing: "all", Count: count})
	for _, p := range resp.GetProxies() {
		ids = append(ids, p.Proxy.ProxyId)
	}
	return ids, err
}

func sameIDs(a, b []string) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}

func TestBansAreListedUntilTheyEnd(t *testing.T) {
	w := newWorld(t)
	ids := w.add("dc", 4)
	w.banAt("shop.example", ids[:2]...)
	w.banAt("news.example", ids[0])
	availability := func() *controlplanev1.UpstreamAvailability {
		resp, err := w.p.Availability(w.ctx)
		w.must(err)
		return resp.Upstreams[0]
	}
	if u := availability(); u.Banned != 2 || u.BannedBySite["news.example"] != 1 || u.ByState["AVAILABLE"] != 4 {
		t.Errorf("got %v", u)
	}
	if a := w.proxy(ids[1]).Avoided; len(a) != 1 || a[0].Site != "shop.example" {
		t.Errorf("got %v", a)
	}
	w.clock.advance(10 * time.Minute)
	if u, a := availability(), w.proxy(ids[1]).Avoided; u.Banned != 0 || len(a) != 0 {
		t.Errorf("after the bans: %v, %v", u, a)
	}
}

func TestProxiesWithoutAGatewayAreNotAvailable(t *testing.T) {
	w := newWorld(t)
	w.add("dc", 4)
	resp, err := w.p.Availability(w.ctx)
	w.must(err)
	if c := resp.Counts; c.Total != 4 || c.Available != 0 || c.ByUse["UNASSIGNED"] != 4 {
		t.Errorf("got %v", c)
	}
	for use, want := range map[controlplanev1.ProxyStatus_Use]uint32{controlplanev1.ProxyStatus_USE_UNASSIGNED: 4, controlplanev1.ProxyStatus_USE_AVAILABLE: 0} {
		page, err := w.p.ListProxies(w.ctx, &controlplanev1.ListProxiesRequest{Use: use})
		w.must(err)
		if page.Total != want {
			t.Errorf("%v: got %d proxies, want %d", use, page.Total, want)
		}
	}
	if _, err := w.p.ListProxies(w.ctx, &controlplanev1.ListProxiesRequest{Use: 99}); err == nil {
		t.Error("an unknown use was accepted")
	}
}

func TestExtractionGivesBannedProxiesLast(t *testing.T) {
	w := newWorld(t)
	preferred, spare := w.add("dc", 12), w.add("spare", 1)
	w.banAt("shop.example", preferred[1:]...)
	w.banAt("news.example", preferred[2:]...)
	for i, want := range [][]string{{preferred[0], spare[0]}, preferred[1:2], preferred[2:]} {
		got, err := w.extractForRouting(string(rune('a'+i)), uint32(len(want)))
		if err != nil || !sameIDs(got, want) {
			t.Fatalf("extraction %d: got %v, %v, want %v", i, got, err, want)
		}
	}
}

func TestExtractionDrainsProxiesWithoutBans(t *testing.T) {
	w := newWorld(t)
	ids := w.add("dc", 12)
	x := w.join("w1")
	w.allocate()
	x.accept(x.until("with all proxies", func(s *controlplanev1.WorkerSnapshot) bool { return len(s.Proxies) == 12 }))
	w.banAt("shop.example", ids[3:]...)
	if _, err := w.extractForRouting("k", 4); !refusal.Is(err, refusal.Exhausted) {
		t.Fatal(err)
	}
	w.allocate()
	x.accept(x.until("without four", func(s *controlplanev1.WorkerSnapshot) bool { return len(s.Proxies) == 8 }))
	x.report()
	got, err := w.extractForRouting("k", 4)
	w.must(err)
	if clean := slices.DeleteFunc(slices.Clone(got), func(id string) bool { return slices.Contains(ids[3:], id) }); len(got) != 4 || len(clean) != 3 {
		t.Errorf("got %v, want all of %v and one more", got, ids[:3])
	}
}

func TestExclusionNamesItsURLWithoutTheQuery(t *testing.T) {
	c, ids := onEmbedded(t, admissionDocument("", checkedRouting, plainRouting), 3)
	c.during(time.Minute, failing(aim, ids[0]))
	if a := c.proxy(ids[0]).Avoided; len(a) != 1 || a[0].Url != "http://site.example/" {
		t.Errorf("got %v", a)
	}
	if a := c.proxy(ids[1]).Avoided; len(a) != 0 {
		t.Errorf("a proxy that passes has %v", a)
	}
}
