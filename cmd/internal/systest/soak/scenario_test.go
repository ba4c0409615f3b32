//go:build linux

package soak

import (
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

	// Instead of the above, for a site:
	store      string
	operations []string
}

// fault is an action that is applied to its targets for a time.
type fault struct {
	action          string
	targets         []string      // processes, or links as FROM>TO
	detail          string        // a link's direction, or the health checks that fail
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
	if s.store != "" {
		return fmt.Sprintf("seed %d: %s [%s]", s.seed, strings.Join(s.operations, "; "), s.store)
	}
	var faults []string
	for _, f := range s.faults {
		faults = append(faults, fmt.Sprintf("%s at %s for %s", f, f.start, f.duration))
	}
	return fmt.Sprintf("seed %d: %s [certificates %s, replicas %d, exclusive %t, %s, bad at %s, good at %s]",
		s.seed, strings.Join(faults, "; "), s.ttl, s.replicas, s.exclusive, s.gate, s.badStart, s.goodStart)
}

type generator struct {
	*rand.Rand
	replicas int
}

func pick[T any](g generator, choices ...T) T { return choices[g.IntN(len(choices))] }

func (g generator) between(low, high time.Duration) time.Duration {
	return (low + time.Duration(g.Int64N(int64(high-low)))).Round(100 * time.Millisecond)
}

// newScenario draws one to three faults, each starting before the previous one ends. For every
// third seed, it draws three operations on a site instead.
func newScenario(seed uint64) scenario {
	g := generator{Rand: rand.New(rand.NewPCG(seed, 0))}
	if seed%3 == 0 {
		return g.siteScenario(seed)
	}
	g.replicas = pick(g, 1, 2)
	s := scenario{seed: seed, replicas: g.replicas, exclusive: g.IntN(4) == 0, gate: pick(g, "threshold", "sequential")}
	start := 2 * time.Second
	for count := 1 + g.IntN(3); len(s.faults) < count; {
		f := g.fault()
		if slices.ContainsFunc(s.faults, f.conflicts) {
			continue
		}
		f.start, f.duration = start, g.duration()
		s.faults = append(s.faults, f)
		start += g.between(0, min(f.duration-100*time.Millisecond, 6*time.Second))
	}
	s.badStart, s.goodStart = g.between(0, start+time.Second), g.between(0, start+time.Second)
	s.ttl = pick(g, certificateTTL, certificateTTL, time.Hour)
	return s
}

func (g generator) siteScenario(seed uint64) scenario {
	s := scenario{seed: seed, store: pick(g, embeddedStore, redisStore, replicatedStore)}
	names := slices.Sorted(maps.Keys(operations))
	for _, i := range g.Perm(len(names)) {
		if store := operations[names[i]].store; len(s.operations) < 3 && (store == "" || store == s.store) {
			s.operations = append(s.operations, names[i])
		}
	}
	return s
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

func (g generator) fault() fault {
	switch n := g.IntN(100); {
	case n < 35:
		return fault{action: pick(g, "kill", "freeze", "restart", "full-disk", "stall-log", "close-log", "throttle"), targets: g.processes()}
	case n < 42:
		return fault{action: pick(g, "kill-app", "freeze-app"), targets: g.instances()}
	case n < 45:
		return fault{action: pick(g, "kill-plugins", "freeze-plugins"), targets: pick(g, g.hosts(), []string{"checker"})}
	case n < 75:
		return fault{
			action: pick(g, "drop", "reset", "delay"), targets: g.links(), detail: pick(g, "requests", "responses", "both"),
			delay: pick(g, 50*time.Millisecond, 300*time.Millisecond, 1500*time.Millisecond, 4*time.Second),
		}
	case n < 88:
		return fault{action: pick(g, "freeze", "wrong-password", "erase", "restore"), targets: []string{"redis"}}
	case n < 92:
		return fault{action: "flood", targets: pick(g, g.hosts(), []string{pick(g, callers...)})}
	default:
		return fault{action: pick(g, "fail-check", "hang-check"), targets: g.instances(), detail: pick(g, "local", "remote", "local+remote")}
	}
}

func (g generator) hosts() []string {
	return pick(g, hostNames[:1], hostNames[1:], hostNames, hostNames)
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
	return pick(g, g.hosts(), g.instances(), []string{pick(g, others...)})
}

func (g generator) links() (links []string) {
	var from, to []string
	switch n := g.IntN(100); {
	case n < 25:
		from, to = g.hosts(), []string{"redis"}
	case n < 50:
		from, to = g.instances(), g.hosts()
	case n < 80:
		from, to = []string{pick(g, "proxy", "sdk", "gateway", "checker")}, g.hosts()
	case n < 85:
		from, to = []string{pick(g, "operator", "peers")}, g.hosts()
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
		for i, f := range s.faults {
			drawn[f.action] = true
			if i > 0 && f.start >= s.faults[i-1].start+s.faults[i-1].duration {
				t.Errorf("the faults do not overlap: %s", s)
			}
		}
	}
	for name := range actions {
		if !drawn[name] {
			t.Errorf("no scenario uses %s", name)
		}
	}
}
