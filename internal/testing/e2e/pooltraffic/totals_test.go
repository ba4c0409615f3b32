//go:build linux

package pooltraffic

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// figures are the counts that both the access logs and the totals have, by row.
type figures map[string]counts

type counts struct{ Requests, Rejected, Refused, Failed, Up, Down uint64 }

func countsOf(c *controlplanev1.TrafficCounts) counts {
	return counts{c.GetRequests(), c.GetRejectedRequests(), c.GetRefusedRequests(), c.GetFailedRequests(), c.GetBytesUp(), c.GetBytesDown()}
}

// logged adds up the access logs.
func (p *pool) logged(upstreamOf map[string]string) (sums figures, attempts uint64) {
	sums = figures{}
	for _, g := range p.gateways {
		log, err := os.ReadFile(g.accessLog)
		systest.Must(p.t, err)
		for line := range bytes.Lines(log) {
			var e struct {
				Client, Target, Proxy, Result string
				Attempts                      uint64
				Up                            uint64 `json:"bytes_up"`
				Down                          uint64 `json:"bytes_down"`
			}
			if json.Unmarshal(line, &e) != nil {
				continue // it is being written
			}
			attempts += e.Attempts
			site, _, _ := net.SplitHostPort(e.Target)
			if e.Client == "" || site == "dodona.invalid" {
				site = ""
			}
			for _, row := range []string{"total", "client " + cmp.Or(e.Client, "(none)"), "site " + cmp.Or(site, "(none)"), "upstream " + cmp.Or(upstreamOf[e.Proxy], "(none)")} {
				c := sums[row]
				switch e.Result {
				case "rejected":
					c.Rejected++
				case "refused":
					c.Refused++
				case "failed":
					c.Failed++
				}
				c.Requests, c.Up, c.Down = c.Requests+1, c.Up+e.Up, c.Down+e.Down
				sums[row] = c
			}
		}
	}
	return sums, attempts
}

// awaitEqualTotals waits until the totals equal the access logs.
func (p *pool) awaitEqualTotals() {
	p.t.Helper()
	upstreamOf := map[string]string{}
	for _, s := range p.proxies() {
		upstreamOf[s.Proxy.ProxyId] = s.Proxy.Upstream
	}
	systest.Eventually(p.t, func() error {
		totals, got := query(p, &controlplanev1.GetTrafficResponse{}, "pool traffic"), figures{}
		got["total"] = countsOf(totals.Total)
		for kind, rows := range map[string][]*controlplanev1.TrafficRow{"client ": totals.Clients, "site ": totals.Sites, "upstream ": totals.Upstreams} {
			for _, r := range rows {
				got[kind+r.Name] = countsOf(r.Counts)
			}
		}
		want, attempts := p.logged(upstreamOf)
		if !maps.Equal(got, want) || totals.Total.Attempts != attempts || totals.DroppedOutcomes > 0 {
			return fmt.Errorf("the totals have %d attempts, %d dropped and\n%+v\nthe access logs have %d attempts and\n%+v",
				totals.Total.Attempts, totals.DroppedOutcomes, got, attempts, want)
		}
		return nil
	})
}

// load sends good and failing requests of every protocol through both gateways, until stop is called.
func (p *pool) load() (sent *atomic.Int64, stop func()) {
	ctx, cancel := context.WithCancel(p.t.Context())
	var clients sync.WaitGroup
	sent = new(atomic.Int64)
	requests := [][2]string{
		{"ann", strictSite}, {"ann", openSite}, {"bob", openSite},
		{"bob", "127.0.0.2"}, // nothing listens there
		{"eve", openSite},    // no such login
	}
	for _, g := range p.gateways {
		for _, protocol := range protocols {
			clients.Go(func() {
				for n := 0; backoff.Sleep(ctx, 50*time.Millisecond) == nil; n++ {
					r := requests[n%len(requests)]
					p.request(g, protocol, r[0], r[1])
					sent.Add(1)
				}
			})
		}
	}
	stop = func() { cancel(); clients.Wait() }
	p.t.Cleanup(stop)
	return sent, stop
}

func TestTotalsEqualAccessLogsAcrossFailover(t *testing.T) {
	p := startPool(t)
	p.refusedByStrict.Store(p.exits[addressOf(p.proxies()[0].Proxy)], true)
	sent, stop := p.load()
	awaitMore := func() {
		target := sent.Load() + 200
		systest.Until(t, "more requests", func() bool { return sent.Load() >= target })
	}
	awaitMore()
	// Each host in turn stores outcomes, but dies before its response arrives.
	for i, host := range p.Hosts {
		p.link.GRPC[i].Impair(systest.Impairment{}, systest.Impairment{Drop: true})
		awaitMore()
		host.Kill()
		p.link.GRPC[i].Disconnect()
		p.link.GRPC[i].Impair(systest.Impairment{}, systest.Impairment{})
		awaitMore()
		host.Launch()
		systest.Until(t, "the host to return", func() bool {
			_, err := controlplanev1.NewPoolTrafficClient(host.Conn).GetTraffic(t.Context(), &controlplanev1.GetTrafficRequest{})
			return err == nil
		})
	}
	stop()
	for _, g := range p.gateways { // a gateway reports its last requests before it exits
		g.Stop(systest.Patience)
	}
	p.awaitEqualTotals()
	t.Logf("%s", p.MustDona("pool traffic"))

	p.MustDona("store check")
	if out := p.MustDona("pool traffic"); strings.Contains(string(out), "warning") {
		t.Errorf("got\n%s", out)
	}
}
