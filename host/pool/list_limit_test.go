package pool_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/host/pool"
	"github.com/dodona-project/dodona/host/refusal"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// Otherwise working proxies would expire because their source has grown too large.
func TestListOverTheLimitRefreshesExistingProxies(t *testing.T) {
	clk := newClock()
	st := memory(clk)
	t.Cleanup(func() { _ = st.Close() })
	c := newClinic(t, clk, twoUpstreams, nil, st)
	listed := make([]pool.Listed, limits.ProxiesPerUpstream+1000)
	for i := range listed {
		listed[i] = pool.Listed{Protocol: controlplanev1.Proxy_PROTOCOL_HTTP, Host: fmt.Sprintf("p%d.example", i), Port: 3128}
	}
	_, _, err := c.p.List(c.ctx, "dc", listed[1000:], time.Hour, nil)
	c.must(err)
	c.clock.advance(time.Minute)
	added, refreshed, err := c.p.List(c.ctx, "dc", listed, time.Hour, nil)
	if !refusal.Is(err, refusal.Exhausted) || added != 0 || refreshed != limits.ProxiesPerUpstream {
		t.Errorf("added %d and refreshed %d with error %v; want 0, %d and the limit", added, refreshed, err, limits.ProxiesPerUpstream)
	}
}
