//go:build linux

package soak

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/encoding"
	protocodec "google.golang.org/grpc/encoding/proto"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const second = time.Second

// healthyHistory is a minute in which every instance serves, and the proxy gets a
// response from shop-1 four times a second.
func healthyHistory() *history {
	h := newHistory(scenario{replicas: 2})
	for at := time.Duration(0); at < time.Minute; at += probeInterval {
		for _, i := range h.instances {
			h.probes[i.name] = append(h.probes[i.name], probe{span: span{at, at + time.Millisecond}, ok: true})
		}
		h.requests = append(h.requests, request{span: span{at + 2*time.Millisecond, at + 3*time.Millisecond}, caller: "proxy", service: "shop", status: 200, body: "shop-1"})
	}
	return h
}

// respond replaces the responses between two times.
func (h *history) respond(from, to time.Duration, status int, body string) {
	for i, r := range h.requests {
		if r.overlaps(span{from, to}) {
			h.requests[i].status, h.requests[i].body, h.requests[i].timedOut = status, body, status == 504
		}
	}
}

// hang makes instances fail their probes between two times.
func (h *history) hang(from, to time.Duration, names ...string) {
	for _, name := range names {
		for i, p := range h.probes[name] {
			if p.overlaps(span{from, to}) {
				h.probes[name][i].ok, h.probes[name][i].hung = false, true
			}
		}
		h.outages[faultOn+name] = []span{{from, to}}
	}
}

// rejectAtCapacity adds requests that the gateway serves for a duration, and a second after their
// start, others that it rejects.
func (h *history) rejectAtCapacity(served int, duration time.Duration) {
	for range served {
		h.requests = append(h.requests, request{span: span{10 * second, 10*second + duration}, caller: "gateway", service: "egress", status: 200, body: "upstream-1"})
	}
	for range 2 * proxyCapacity {
		h.requests = append(h.requests, request{span: span{11 * second, 11*second + time.Millisecond}, caller: "gateway", service: "egress", status: 503, body: "all eligible proxies are at capacity"})
	}
}

func TestVerdicts(t *testing.T) {
	killSwitch := urgentWrite{span: span{30 * second, 31 * second}, kind: "kill switch"}
	for name, c := range map[string]struct {
		change func(h *history)
		want   string // part of the only violation
	}{
		"healthy":          {func(*history) {}, ""},
		"forbidden region": {func(h *history) { h.respond(10*second, 11*second, 200, "shop-us") }, "Safety: proxy reached shop-us"},
		"rolled back":      {func(h *history) { h.respond(10*second, 11*second, 200, "web-old") }, "Safety: proxy reached web-old"},
		"wrong service":    {func(h *history) { h.respond(10*second, 11*second, 200, "web-1") }, "Safety: proxy called shop and reached web-1"},
		"no endpoint":      {func(h *history) { h.respond(10*second, 11*second, 503, "") }, "Availability: proxy returned 503"},
		"its quarantine was lost": {func(h *history) {
			h.weightsReplaced = 9 * second
			h.requests = append(h.requests, request{span: span{10 * second, 11 * second}, caller: "proxy", service: "web", status: 200, body: "web-old"})
		}, ""},
		"its weight is still 0": {func(h *history) {
			h.weightsReplaced = 20 * second
			h.respond(10*second, 11*second, 200, "web-old")
		}, "Safety: proxy reached web-old"},
		"only a forbidden instance serves": {func(h *history) {
			h.hang(10*second, 11*second, "shop-1", "shop-2")
			h.respond(10*second, 11*second, 503, "")
		}, ""},
		"timeout on a hung instance": {func(h *history) {
			h.hang(10*second, 11*second, "shop-2")
			h.respond(10*second, 11*second, 504, "")
		}, ""},
		"no endpoint beside a hung instance": {func(h *history) {
			h.hang(10*second, 11*second, "shop-2")
			h.respond(10*second, 11*second, 503, "")
		}, "Availability"},
		"recovered instance not yet used": {func(h *history) {
			h.hang(10*second, 11*second, "shop-1", "shop-2")
			h.respond(10*second, 15*second, 503, "")
		}, ""},
		"recovered instance never used": {func(h *history) {
			h.hang(10*second, 11*second, "shop-1", "shop-2")
			h.respond(10*second, 30*second, 503, "")
		}, "Availability"},
		"recovered instance hidden by a partition": {func(h *history) {
			h.hang(10*second, 11*second, "shop-1", "shop-2")
			h.outages[faultOn+"proxy>host-a"] = []span{{10 * second, 20 * second}}
			h.respond(10*second, 30*second, 503, "")
		}, ""},
		"recovered instance used and then lost": {func(h *history) {
			h.hang(10*second, 11*second, "shop-1")
			h.respond(13*second, 15*second, 503, "")
		}, "Availability"},
		"timeout while starved": {func(h *history) {
			h.starved(span{10 * second, 11 * second})
			h.respond(10*second, 11*second, 504, "")
		}, ""},
		"starved for too long": {func(h *history) {
			h.starved(span{10 * second, 25 * second})
			h.respond(10*second, 25*second, 504, "")
		}, "No verdict"},
		"nearly everything excused": {func(h *history) {
			h.hang(5*second, 55*second, "shop-1", "shop-2")
			h.respond(5*second, 55*second, 503, "")
		}, "No verdict"},
		"no requests": {func(h *history) { h.requests = nil }, "No verdict"},
		"no endpoint while starved": {func(h *history) {
			h.starved(span{10 * second, 11 * second})
			h.respond(10*second, 11*second, 503, "")
		}, "Availability"},
		"at capacity with a full proxy":        {func(h *history) { h.rejectAtCapacity(proxyCapacity, 2*second) }, ""},
		"at capacity with a free slot":         {func(h *history) { h.rejectAtCapacity(proxyCapacity-1, 2*second) }, "Availability: gateway returned 503"},
		"at capacity after the requests ended": {func(h *history) { h.rejectAtCapacity(proxyCapacity, second/2) }, "Availability: gateway returned 503"},
		"canary detected in time":              {func(h *history) { h.respond(10*second, 20*second, 500, "shop-bad") }, ""},
		"canary never detected":                {func(h *history) { h.respond(10*second, 40*second, 500, "shop-bad") }, "failing canary"},
		"rollback undone":                      {func(h *history) { h.undone = []span{{30 * second, 35 * second}} }, "Safety: an acknowledged rollback"},
		"rollback undone without stable": {func(h *history) {
			h.hang(31*second, 34*second, "shop-1", "shop-2")
			h.undone = []span{{30 * second, 35 * second}}
		}, ""},
		"kill switch lost in a planned failover": {func(h *history) {
			h.lostWrites = []urgentWrite{killSwitch}
			h.lossAlarm = 40 * second
		}, "kill switch was lost although no Redis master failed"},
		"kill switch lost with its master": {func(h *history) {
			h.lostWrites = []urgentWrite{killSwitch}
			h.masterFailed = true
			h.lossAlarm = 40 * second
		}, ""},
		"kill switch lost after the last alarm": {func(h *history) {
			h.lostWrites = []urgentWrite{killSwitch}
			h.masterFailed = true
			h.lossAlarm = 10 * second
		}, "without an alarm"},
		"replicated kill switch lost with its master": {func(h *history) {
			h.lostWrites = []urgentWrite{killSwitch}
			h.lostWrites[0].replicated = true
			h.masterFailed = true
			h.lossAlarm = 40 * second
		}, "reported as replicated"},
		"kill switch lost in a restore": {func(h *history) {
			h.lostWrites = []urgentWrite{killSwitch}
			h.lost = span{20 * second, 35 * second}
		}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			h := healthyHistory()
			c.change(h)
			got := h.judge().summary()
			if c.want == "" && len(got) > 0 || c.want != "" && (len(got) != 1 || !strings.Contains(got[0], c.want)) {
				t.Errorf("got violations %q, want %q", got, c.want)
			}
		})
	}
}

// In these histories something excuses each request on its own, but Dodona is at fault.
func TestExcusesDoNotHideOutages(t *testing.T) {
	everyNth := func(h *history, n int) {
		for i := 0; i < len(h.requests); i += n {
			h.requests[i].status, h.requests[i].body = 500, "shop-bad"
		}
	}
	failAll := func(h *history, caller, service string) {
		for i := range h.requests {
			h.requests[i].caller, h.requests[i].service = caller, service
		}
		h.respond(0, time.Minute, 503, "")
	}
	for name, c := range map[string]struct {
		change func(h *history)
		want   string
	}{
		"another service responds while no instance is up": {func(h *history) {
			h.hang(0, time.Minute, "shop-1", "shop-2")
			h.respond(0, time.Minute, 200, "web-1")
		}, "Safety: proxy called shop and reached web-1"},
		"the site fails while one link has a fault": {func(h *history) {
			failAll(h, "proxy", siteService)
			h.outages[faultOn+"proxy>host-a"] = []span{{0, time.Minute}}
		}, "Availability: proxy returned 503 for site"},
		"the site fails for a caller that is cut off": {func(h *history) {
			failAll(h, "proxy", siteService)
			h.outages[faultOn+"proxy>host-a"] = []span{{0, time.Minute}}
			h.outages[faultOn+"proxy>host-b"] = []span{{0, time.Minute}}
		}, "Availability: proxy returned 503 for site"},
		"the site fails long after a caller's restart": {func(h *history) {
			failAll(h, "proxy", siteService)
			h.outages[faultOn+"proxy"] = []span{{0, second}}
			h.restarts["proxy"] = []time.Duration{second}
		}, "Availability: proxy returned 503 for site"},
		"a broken version keeps serving a caller with a wrong clock": {func(h *history) {
			failAll(h, "sdk", siteService)
			h.respond(0, time.Minute, 500, "v2")
			h.outages[brokenVersion+"v2"] = []span{{0, forever}}
			h.outages[faultOn+sdkClock] = []span{{0, time.Minute}}
		}, "Availability: sdk returned 500 for site"},
		"a broken version keeps serving long after a fault": {func(h *history) {
			failAll(h, "proxy", siteService)
			h.respond(0, time.Minute, 500, "v2")
			h.outages[brokenVersion+"v2"] = []span{{0, forever}}
			h.outages[faultOn+"redis"] = []span{{0, second}}
		}, "Availability: proxy returned 500 for site"},
		"a rolled-back canary keeps a sixth": {func(h *history) {
			h.rolledBack = second
			everyNth(h, 6)
		}, "Safety: proxy still reached shop-bad"},
		"a bad canary keeps half while one second in twenty is starved": {func(h *history) {
			everyNth(h, 2)
			for at := time.Duration(0); at < time.Minute; at += 20 * second {
				h.starved(span{at, at + second})
			}
		}, "Availability: proxy still used the failing canary"},
		"an exclusive gateway fails without a fault": {func(h *history) {
			h.exclusive = true
			failAll(h, "gateway", "egress")
		}, "Availability: gateway returned 503"},
	} {
		h := healthyHistory()
		c.change(h)
		if got := strings.Join(h.judge().summary(), "; "); !strings.Contains(got, c.want) {
			t.Errorf("%s: got violations %q, want %q", name, got, c.want)
		}
	}
}

func TestOnlyDiscardedWritesMayBeLost(t *testing.T) {
	h := newHistory(scenario{})
	h.writes = map[string]span{"before": {1, 2}, "during the copy": {2, 4}, "discarded": {5, 6}, "after": {8, 9}}
	h.lost = span{3, 7}
	if got := slices.Sorted(slices.Values(h.durableWrites())); !slices.Equal(got, []string{"after", "before"}) {
		t.Errorf("got %q", got)
	}
}

func TestWrongClockShiftsOnlyTimestamps(t *testing.T) {
	report := func(unixMS int64) *donav1.StatsBatch {
		return &donav1.StatsBatch{
			Calls:     []*donav1.CallOutcome{{UnixMs: unixMS, LatencyUs: 7}},
			Exposures: []*donav1.Exposure{{UnixMs: unixMS}},
		}
	}
	codec := skewedCodec{encoding.GetCodecV2(protocodec.Name), filepath.Join(t.TempDir(), sdkClock)}
	systest.Must(t, os.WriteFile(codec.offsetFile, []byte("30s"), 0o600))
	data, err := codec.Marshal(report(1000))
	systest.Must(t, err)
	got := &donav1.StatsBatch{}
	systest.Must(t, codec.Unmarshal(data, got))
	if want := report(31000); !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
