package forward_test

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/accesslog"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/forward"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

func TestOutcomesEqualTheAccessLog(t *testing.T) {
	var mu sync.Mutex
	var entries []*accesslog.Entry
	p := startMocks(t, 4, func(o *forward.Options, _ *rule) {
		o.MarkRequests = true
		o.Access = func(e *accesslog.Entry) {
			mu.Lock()
			defer mu.Unlock()
			entries = append(entries, e)
		}
	})
	dead := strings.NewReplacer("shop.", "dead.")
	for _, fault := range []int64{0, drops, 502, 429, 0} {
		p.mocks[0].fault.Store(fault)
		for _, text := range []string{
			postShop, getShop, connectShop, dead.Replace(getShop), dead.Replace(postShop), dead.Replace(connectShop),
			"GET http://10.0.0.1/ HTTP/1.1\r\nHost: x\r\n\r\n", "GET / HTTP/1.1\r\n\r\n", banAs(":", "url=http://x.example&proxy=none"),
		} {
			p.repeat(13, text)
		}
		p.clock.Add(int64(time.Hour)) // for trials
	}
	_ = p.conn.Close()
	for _, m := range p.mocks {
		m.fault.Store(hangs)
	}
	before := p.Stats.Requests.Load()
	_, _ = io.WriteString(p.dial(), getShop)
	systest.Until(t, "the last request", func() bool { return p.Stats.Requests.Load() > before })
	p.Close()

	var logged, reported []string
	attempts, up, down := 0, int64(0), int64(0)
	for _, e := range entries {
		site, _, _ := net.SplitHostPort(e.Target)
		if site == "dodona.invalid" {
			site = ""
		}
		logged = append(logged, fmt.Sprintln(e.ClientIP, site, cmp.Or(e.Routing, "none"), e.Proxy, e.BytesUp, e.BytesDown, e.Result))
		attempts, up, down = attempts+e.Attempts, up+e.BytesUp, down+e.BytesDown
	}
	for _, o := range p.outcomes {
		if o.Request != 0 {
			reported = append(reported, fmt.Sprintln(o.Client, o.TargetHost, o.Routing, o.ProxyID, o.BytesUp, o.BytesDown, resultOf(o)))
		}
		if !o.NoAttempt {
			attempts--
		}
	}
	slices.Sort(logged)
	slices.Sort(reported)
	if len(logged) != 5*9*13+1 || !slices.Equal(logged, reported) {
		t.Errorf("logged %d requests: %q\nreported %d: %q", len(logged), slices.Compact(logged), len(reported), slices.Compact(reported))
	}
	if attempts != 0 {
		t.Errorf("%d more attempts were logged than reported", attempts)
	}
	if p.Stats.BytesUp.Load() != up || p.Stats.BytesDown.Load() != down {
		t.Errorf("counted %d and %d bytes, logged %d and %d", p.Stats.BytesUp.Load(), p.Stats.BytesDown.Load(), up, down)
	}
}

func TestSessionCounts(t *testing.T) {
	p := startMocks(t, 3, withLogins)
	want := map[string]uint32{}
	for i := range 4 {
		for id := range p.repeat(2, getAs(fmt.Sprintf("al-session-%d:x", i))) {
			want[id]++
		}
	}
	p.repeat(3, getAs("bo:y"))
	brief := &rule{Routing: p.rule.Routing, proxies: p.rule.proxies}
	brief.Stickiness = &controlplanev1.Stickiness{Ttl: durationpb.New(time.Millisecond)}
	p.view.set(brief)
	p.do(getAs("al-session-expires:x"))
	systest.Until(t, "only the unexpired sessions to count", func() bool { return maps.Equal(p.SessionCounts(), want) })
}
