package pool_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/pool"
	"github.com/dodona-project/dodona/internal/spec/limits"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

func sourceList(generation, n int) []pool.Listed {
	listed := make([]pool.Listed, n)
	for i := range listed {
		listed[i] = pool.Listed{Protocol: controlplanev1.Proxy_PROTOCOL_HTTP, Host: fmt.Sprintf("p%d.g%d.example", i, generation), Port: 3128, FromSource: true}
	}
	return listed
}

// Otherwise working proxies would expire because their source has grown too large.
func TestListOverTheLimitRefreshesExistingProxies(t *testing.T) {
	c, listed := newWorld(t), sourceList(0, limits.ProxiesPerUpstream+1000)
	_, _, err := c.p.List(c.ctx, "dc", listed[1000:], time.Hour, nil)
	c.must(err)
	c.clock.advance(time.Minute)
	added, refreshed, err := c.p.List(c.ctx, "dc", listed, time.Hour, nil)
	if !refusal.Is(err, refusal.Exhausted) || added != 0 || refreshed != limits.ProxiesPerUpstream {
		t.Errorf("added %d and refreshed %d with error %v; want 0, %d and the limit", added, refreshed, err, limits.ProxiesPerUpstream)
	}
}

func TestFullListCanBeReplaced(t *testing.T) {
	w := newWorld(t)
	replace := func(generation int) (added uint32, err error) {
		listed := sourceList(generation, limits.ProxiesPerUpstream)
		w.must(w.p.Prune(w.ctx, "dc", listed, 0))
		added, _, err = w.p.List(w.ctx, "dc", listed, 0, nil)
		return added, err
	}
	for generation := range 3 {
		if added, err := replace(generation); err != nil || added != limits.ProxiesPerUpstream {
			t.Fatalf("list %d: added %d, error %v", generation, added, err)
		}
	}
	_, _, err := w.p.List(w.ctx, "dc", sourceList(0, 1), 0, nil)
	refusedAs(t, "restoring an expired proxy in a full upstream", err, refusal.Exhausted)
	_, err = replace(3)
	refusedAs(t, "with too many expired proxies", err, refusal.Exhausted)
}

func TestImportCountsAllRejectedLines(t *testing.T) {
	w := newWorld(t)
	resp, err := w.p.Import(w.ctx, operator, &controlplanev1.ImportProxiesRequest{Upstream: "dc", List: strings.Repeat("192.0.2.1:3128\n", 1501)})
	w.must(err)
	if resp.Added != 1 || resp.RejectedTotal != 1500 || len(resp.Rejected) != limits.ListLen {
		t.Errorf("added %d, rejected %d and listed %d of them", resp.Added, resp.RejectedTotal, len(resp.Rejected))
	}
}
