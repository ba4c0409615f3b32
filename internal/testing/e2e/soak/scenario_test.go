//go:build linux

package soak

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

// scenario is everything that a seed determines. Timing within a run still varies.
type scenario struct {
	seed      uint64
	replicas  int           // permitted stable instances of shop
	exclusive bool          // the gateway owns its proxies, and so fails closed
	gate      string        // of both rollouts
	ttl       time.Duration // of certificates; their expiry also forces clients to reconnect
	badStart  time.Duration
	goodStart time.Duration
	faults    []fault

	store          string
	operation      string // on the site
	operationStart time.Duration
}

const (
	embeddedStore   = "embedded"
	redisStore      = "Redis"
	replicatedStore = "Redis with a replica"
	sentinelStore   = "Sentinel"
)

func (s scenario) hosts() []string {
	if s.store == embeddedStore {
		return hostNames[:1]
	}
	return hostNames
}

// siteCallers returns the callers of the site, the busiest first. A caller with a wrong clock is
// the only one, because otherwise the hosts would not need its reports.
func (s scenario) siteCallers() []string {
	if s.affects(sdkClock) {
		return []string{"sdk"}
	}
	return []string{"proxy", "sdk"}
}

// targets returns the services that a caller calls, apart from the site.
func (s scenario) targets(caller string) []string {
	switch {
	case caller == "gateway":
		return []string{"egress"}
	case caller == "proxy" && operations[s.operation].ownProxy && slices.Contains(s.siteCallers(), caller):
		return nil
	}
	return services
}

// affects reports whether a fault has one of these targets.
func (s scenario) affects(targets ...string) bool {
	return slices.ContainsFunc(s.faults, fault{targets: targets}.conflicts)
}

// killsCaller reports whether a caller of the site exits without telling the hosts.
func (s scenario) killsCaller() bool {
	return slices.ContainsFunc(s.faults, func(f fault) bool {
		return f.action == "kill" && f.conflicts(fault{targets: s.siteCallers()})
	})
}

// fault is an action that is applied to its targets for a time.
type fault struct {
	action          string
	targets         []string      // processes, or links as FROM>TO
	detail          string        // a link's direction, the health checks that fail, a clock's offset or the hosts' side
	delay           time.Duration // of the delay action
	start, duration time.Duration
}

func (f fault) String() string {
	text := f.action + " " + strings.Join(f.targets, "+")
	if f.action == "delay" {
		text += " by " + f.delay.String()
	}
	if f.detail != "" {
		text += " (" + f.detail + ")"
	}
	return text
}

func (s scenario) String() string {
	var faults []string
	for _, f := range s.faults {
		faults = append(faults, fmt.Sprintf("%s at %s for %s", f, f.start, f.duration))
	}
	return fmt.Sprintf("seed %d: %s at %s; %s [%s, certificates %s, replicas %d, exclusive %t, %s, bad at %s, good at %s]",
		s.seed, s.operation, s.operationStart, strings.Join(faults, "; "), s.store, s.ttl, s.replicas, s.exclusive, s.gate, s.badStart, s.goodStart)
}

type generator struct {
	*rand.Rand
	*scenario
}

func pick[T any](g generator, choices ...T) T { return choices[g.IntN(len(choices))] }

func (g generator) between(low, high time.Duration) time.Duration {
	return (low + time.Duration(g.Int64N(int64(high-low)))).Round(100 * time.Millisecond)
}

// newScenario draws one to three faults, each starting before the previous one ends, and an
// operation that starts during the first fault or just before it.
func newScenario(seed uint64) scenario {
	s := scenario{seed: seed}
	g := generator{rand.New(rand.NewPCG(seed, 0)), &s}
	s.replicas = pick(g, 1, 2)
	s.exclusive = g.IntN(4) == 0
	s.gate = pick(g, "threshold", "sequential")
	s.ttl = pick(g, certificateTTL, certificateTTL, time.Hour)
	s.operation = g.drawOperation()
	s.store = pick(g, operations[s.operation].stores...)

	start := 2 * time.Second
	for count := 1 + g.IntN(3); len(s.faults) < count; {
		f := g.fault()
		if !s.allows(f) {
			continue
		}
		f.start = start
		f.duration = cmp.Or(f.duration, g.duration())
		if f.detail == hostsWithMaster && f.duration > silentHostLease {
			f.duration += unreplicatedAfter
		}
		s.faults = append(s.faults, f)
		start += g.between(0, min(f.duration-100*time.Millisecond, 6*time.Second))
	}
	s.badStart, s.goodStart = g.between(0, start+time.Second), g.between(0, start+time.Second)
	first := s.faults[0]
	s.operationStart = g.between(first.start-time.Second, first.start+min(first.duration, 6*time.Second))
	return s
}

func (g generator) drawOperation() string {
	var names []string
	for _, name := range slices.Sorted(maps.Keys(operations)) {
		names = append(names, slices.Repeat([]string{name}, operations[name].weight)...)
	}
	return pick(g, names...)
}

// allows reports whether a fault fits the store, the operation and the earlier faults.
func (s scenario) allows(f fault) bool {
	op := operations[s.operation]
	if s.affects(f.targets...) || f.conflicts(fault{targets: op.controls}) {
		return false
	}
	if f.action == "erase" || f.action == "restore" {
		return s.store == redisStore && op.survivesDataLoss
	}
	needsRelay := func(target string) bool {
		return strings.HasSuffix(target, ">redis") || strings.HasPrefix(target, "peers>")
	}
	switch {
	case slices.ContainsFunc(f.targets, needsRelay):
		return s.store == redisStore
	case slices.Contains(failovers, f.action):
		return s.store == sentinelStore
	case slices.Contains(f.targets, "redis"):
		return s.store == redisStore || s.store == replicatedStore
	}
	return true
}

// conflicts reports whether ending one fault would also end the other.
func (f fault) conflicts(other fault) bool {
	return slices.ContainsFunc(f.targets, func(target string) bool { return slices.Contains(other.targets, target) })
}

// duration is shorter than every lifetime, or outlasts a growing set of them.
func (g generator) duration() time.Duration {
	switch n := g.IntN(100); {
	case n < 20:
		return g.between(500*time.Millisecond, endpointLease-heartbeat)
	case n < 45:
		return g.between(endpointLease+heartbeat, certificateTTL)
	case n < 95:
		return g.between(silentHostLease+6*time.Second, silentHostLease+14*time.Second)
	default:
		return g.between(halfOpenTimeout, halfOpenTimeout+5*time.Second)
	}
}

// fault draws a fault. The first is often one that only this store or operation can have.
func (g generator) fault() fault {
	if len(g.faults) == 0 {
		switch {
		case g.store == sentinelStore:
			return g.failover()
		case operations[g.operation].survivesDataLoss && g.IntN(2) == 0:
			return fault{action: pick(g, "erase", "restore"), targets: []string{"redis"}}
		case g.operation == "late-failure" && g.IntN(2) == 0:
			return g.wrongClock()
		}
	}
	switch n := g.IntN(100); {
	case n < 33:
		return fault{action: pick(g, "kill", "freeze", "restart", "full-disk", "stall-log", "close-log", "throttle"), targets: g.processes()}
	case n < 39:
		return fault{action: pick(g, "kill-app", "freeze-app"), targets: g.instances()}
	case n < 42:
		return fault{action: pick(g, "kill-plugins", "freeze-plugins"), targets: pick(g, g.someHosts(), []string{"checker"})}
	case n < 70:
		return fault{
			action: pick(g, "drop", "reset", "delay"), targets: g.links(), detail: pick(g, "requests", "responses", "both"),
			delay: pick(g, 50*time.Millisecond, 300*time.Millisecond, 1500*time.Millisecond, 4*time.Second),
		}
	case n < 79:
		return fault{action: pick(g, "freeze", "wrong-password", "erase", "restore"), targets: []string{"redis"}}
	case n < 86:
		return fault{action: "start-without-store", targets: append([]string{"redis"}, g.someHosts()...)}
	case n < 89:
		return g.wrongClock()
	case n < 93:
		return fault{action: "flood", targets: pick(g, g.someHosts(), []string{pick(g, callers...)})}
	default:
		return fault{action: pick(g, "fail-check", "hang-check"), targets: g.instances(), detail: pick(g, "local", "remote", "local+remote")}
	}
}

func (g generator) failover() fault {
	f := fault{action: pick(g, failovers...), targets: []string{"redis"}}
	switch f.action {
	case "planned-failover":
		f.duration = failoverTime
	case "cut-off-master":
		f.detail = pick(g, hostsWithMaster, hostsWithMaster, hostsWithBoth)
	}
	return f
}

func (g generator) wrongClock() fault {
	return fault{action: "wrong-clock", targets: []string{sdkClock}, detail: pick(g, "30s", "2h", "-2m", "-10m")}
}

func (g generator) someHosts() []string {
	all := g.hosts()
	return pick(g, all[:1], all[len(all)-1:], all, all)
}

// instances returns one instance, or all of one service.
func (g generator) instances() (names []string) {
	all := instances(g.replicas)
	one, whole := pick(g, all...), g.IntN(2) == 0
	for _, i := range all {
		if i == one || whole && i.service == one.service {
			names = append(names, i.name)
		}
	}
	return names
}

func (g generator) processes() []string {
	others := slices.Concat(callers, []string{"redis", "checker", pick(g, "sdk", "gateway", "checker") + "-agent"})
	return pick(g, g.someHosts(), g.instances(), []string{pick(g, others...)})
}

func (g generator) links() (links []string) {
	var from, to []string
	switch n := g.IntN(100); {
	case n < 25:
		from, to = g.someHosts(), []string{"redis"}
	case n < 42:
		from, to = g.instances(), g.someHosts()
	case n < 52:
		from, to = []string{siteService}, g.someHosts()
	case n < 80:
		from, to = []string{pick(g, "proxy", "sdk", "gateway", "checker")}, g.someHosts()
	case n < 85:
		from, to = []string{pick(g, "operator", "peers")}, g.someHosts()
	default:
		from, to = []string{"callers"}, pick(g, g.instances(), []string{pick(g, upstreams...).name})
	}
	for _, a := range from {
		for _, b := range to {
			links = append(links, a+">"+b)
		}
	}
	return links
}

func TestScenariosAreRepeatableAndCoverEveryAction(t *testing.T) {
	drawn := map[string]bool{}
	for seed := range uint64(1000) {
		s := newScenario(seed)
		if again := newScenario(seed); s.String() != again.String() {
			t.Fatalf("got %s, then %s", s, again)
		}
		drawn[s.operation] = true
		if first := s.faults[0]; s.operationStart > first.start+first.duration {
			t.Errorf("the operation starts after the first fault: %s", s)
		}
		for i, f := range s.faults {
			drawn[f.action] = true
			if i > 0 && f.start >= s.faults[i-1].start+s.faults[i-1].duration {
				t.Errorf("the faults do not overlap: %s", s)
			}
		}
	}
	for _, name := range slices.AppendSeq(slices.Collect(maps.Keys(actions)), maps.Keys(operations)) {
		if !drawn[name] {
			t.Errorf("no scenario uses %s", name)
		}
	}
}
