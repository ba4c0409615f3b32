//go:build !race

package proxy_test

import (
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// startBudgetRollout starts a rollout that stays at 50%.
func startBudgetRollout(t *testing.T, handler http.HandlerFunc) *cluster {
	c := startCluster(t, nil)
	c.env = append(c.env, "GOGC=off") // a collection would empty the pools and shrink the stacks
	c.register("web", "v1", backend(t, nil, handler))
	c.register("web", "v2", backend(t, nil, handler))
	c.dona("rollout", "start", "web", "--stable", "v1", "--canary", "v2", "--steps", "50,100", "--step", "1h", "--gate", "compare")
	return c
}

func (p *process) runtimeMetric(name string) (value float64) {
	_, rest, _ := strings.Cut(p.admin("/metrics"), "\ngo_memstats_"+name+" ")
	_, err := fmt.Sscan(rest, &value)
	systest.Must(p.t, err)
	return value
}

// dependsOnTime matches the stacks of reports, samples, snapshots and polling. Those allocate by the
// second, so their share of a request grows on a slow machine.
var dependsOnTime = regexp.MustCompile(strings.Join([]string{
	`\(\*Reporter\)\.(send|fold|Sampled)\+`, `google\.golang\.org/grpc`,
	`\(\*attempt\)\.sample\+`, `report\.Sample\.`,
	`\(\*Service\)\.(watch|apply)\+`,
	`\(\*Set\)\.sweep\+`, `\(\*Certificate\)\.Watch\+`, `\(\*Server\)\.reportCertificates\+`,
}, "|"))

// The budgets are those of the whole process for a page in a rollout, apart from dependsOnTime. Most
// of the allocations for HTTP/2 are in net/http, and vary with how many frames share a write.
func TestAllocationsPerRequest(t *testing.T) {
	long(t)
	c := startBudgetRollout(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/html")
		_, _ = io.WriteString(w, "page")
	})
	cert, key, trusting := loopbackCertificate(t)
	for _, row := range []struct {
		protocol, flags string
		budget          float64
	}{
		{"HTTP/1.1", "", 7.5},
		{"HTTP/1.1", "--sticky", 7.5},
		{"HTTP/2.0", "--sticky", 60},
	} {
		socket := t.TempDir() + "/s"
		c.env = append(c.env, profileSocket+"="+socket)
		p := c.proxy(strings.Fields("--access-log= --service web --no-via --tls-cert " + cert + " --tls-key " + key + " " + row.flags)...)
		const clients, requests = 8, 1000
		transport := &http.Transport{
			TLSClientConfig:     trusting.Transport.(*http.Transport).TLSClientConfig.Clone(),
			ForceAttemptHTTP2:   row.protocol == "HTTP/2.0",
			MaxIdleConnsPerHost: clients,
		}
		page, err := http.NewRequest(http.MethodGet, "https://"+p.Listen+"/", nil)
		systest.Must(t, err)
		page.Header.Set("Sec-Fetch-Mode", "navigate")
		first, err := transport.RoundTrip(page) //nolint:bodyclose // summary closes it
		systest.Must(t, err)
		equal(t, "the first response", first.Proto+" "+summary(first, nil), row.protocol+" 200 page")
		cookie, _, _ := strings.Cut(first.Header.Get("Set-Cookie"), ";")
		page.Header.Set("Cookie", "session=1; "+cookie)
		visit := func() {
			for range requests / clients {
				equal(t, "response", summary(transport.RoundTrip(page)), "200 page") //nolint:bodyclose // summary closes it
			}
		}
		browse := func() {
			var visitors sync.WaitGroup
			for range clients {
				visitors.Go(visit)
			}
			visitors.Wait()
		}
		browse() // opens the connections and fills the pools
		byStack := allocationsDuring(t, socket, browse)
		transport.CloseIdleConnections()
		var perRequest float64
		var frequent strings.Builder
		for stack, count := range byStack {
			if dependsOnTime.MatchString(stack) {
				continue
			}
			perRequest += float64(count) / requests
			if count > requests/10 {
				fmt.Fprintf(&frequent, "%d times:\n%s\n", count, stack)
			}
		}
		t.Logf("%s %s: %.1f allocations per request", row.protocol, row.flags, perRequest)
		if perRequest < 1 || perRequest > row.budget {
			t.Errorf("%s %s must allocate between 1 and %.1f times per request:\n%s", row.protocol, row.flags, row.budget, &frequent)
		}
	}
}

// Stacks double in size, so a few hundred bytes more in the frames of a request can cost 8 KiB for
// each connection.
func TestWaitingRequestFitsInASmallStack(t *testing.T) {
	long(t)
	const connections, budget = 200, 12 << 10
	var waiting atomic.Int64
	c := startBudgetRollout(t, func(_ http.ResponseWriter, r *http.Request) {
		waiting.Add(1)
		defer waiting.Add(-1)
		select {
		case <-r.Context().Done():
		case <-time.After(systest.Patience):
		}
	})
	for _, flags := range []string{"", "--sticky"} {
		p := c.proxy(strings.Fields("--service web " + flags)...)
		before := p.runtimeMetric("stack_inuse_bytes")
		var open []io.Closer
		for range connections {
			open = append(open, p.send("GET / HTTP/1.1\r\nHost: web\r\n\r\n"))
		}
		systest.Until(t, "the requests to arrive", func() bool { return waiting.Load() == connections })
		each := (p.runtimeMetric("stack_inuse_bytes") - before) / connections
		t.Logf("%q: %.0f bytes of stack per connection", flags, each)
		if each > budget {
			t.Errorf("%q exceeds the budget of %d bytes", flags, budget)
		}
		for _, conn := range open {
			_ = conn.Close()
		}
		systest.Until(t, "the requests to end", func() bool { return waiting.Load() == 0 })
	}
}
