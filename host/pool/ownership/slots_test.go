package ownership_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/dodona-project/dodona/host/pool/ownership"
)

// simulation carries decisions out. A drain ends one pass after it began.
type simulation struct {
	limit     int
	workers   []ownership.Worker
	upstreams []ownership.Upstream
	draining  []ownership.Departure
	upstream  map[string]int // by proxy
}

func (s *simulation) add(name string, proxies int) *ownership.Upstream {
	u := ownership.Upstream{Name: name, Free: ids(name+"-", proxies), Owned: map[string][]string{}, Unhealthy: map[string][]string{}}
	for _, id := range u.Free {
		s.upstream[id] = len(s.upstreams)
	}
	s.upstreams = append(s.upstreams, u)
	return &s.upstreams[len(s.upstreams)-1]
}

func (s *simulation) pass(t *testing.T) (changed bool) {
	t.Helper()
	for i := range s.workers {
		x := &s.workers[i]
		x.Draining = len(slices.DeleteFunc(slices.Clone(s.draining), func(d ownership.Departure) bool { return d.Worker != x.ID }))
		x.Slots = s.limit - x.Draining
		for _, u := range s.upstreams {
			x.Slots -= len(u.Owned[x.ID])
		}
		if x.Slots < 0 {
			t.Fatalf("%s is %d over its limit", x.ID, -x.Slots)
		}
	}
	assign, drain := ownership.Decide(s.workers, s.upstreams, 1000)
	without := func(list []string, id string) []string {
		if !slices.Contains(list, id) {
			t.Fatalf("%s is not in %v", id, list)
		}
		return slices.DeleteFunc(list, func(other string) bool { return other == id })
	}
	for _, a := range assign {
		u := &s.upstreams[s.upstream[a.Proxy]]
		u.Free, u.Owned[a.Worker] = without(u.Free, a.Proxy), append(u.Owned[a.Worker], a.Proxy)
	}
	for _, d := range s.draining {
		u := &s.upstreams[s.upstream[d.Proxy]]
		if u.Draining--; d.Reason != "unusable" {
			u.Free = append(u.Free, d.Proxy)
		}
	}
	for i, d := range drain {
		u := &s.upstreams[s.upstream[d.Proxy]]
		u.Owned[d.Worker] = without(u.Owned[d.Worker], d.Proxy)
		u.Draining++
		if slices.Contains(u.Unhealthy[d.Worker], d.Proxy) {
			u.Unhealthy[d.Worker], drain[i].Reason = without(u.Unhealthy[d.Worker], d.Proxy), "unusable"
		}
	}
	changed, s.draining = len(assign)+len(drain)+len(s.draining) > 0, drain
	return changed
}

func (s *simulation) settle(t *testing.T) {
	t.Helper()
	limit := 30
	for _, u := range s.upstreams {
		for _, unhealthy := range u.Unhealthy {
			limit += 2 * len(unhealthy) // draining one for another worker or a reserve gains nothing
		}
	}
	for passes := 0; s.pass(t); passes++ {
		if passes > limit {
			t.Fatalf("proxies keep moving: %+v", s.upstreams)
		}
	}
}

// want settles and compares the healthy proxies of one worker by upstream.
func (s *simulation) want(t *testing.T, worker string, want ...int) {
	t.Helper()
	s.settle(t)
	var got []int
	for _, u := range s.upstreams {
		got = append(got, len(u.Owned[worker])-len(u.Unhealthy[worker]))
	}
	if !slices.Equal(got, want) {
		t.Errorf("%s has %v, want %v", worker, got, want)
	}
}

func TestSlotsAreDividedBetweenUpstreams(t *testing.T) {
	s := &simulation{limit: 40, workers: []ownership.Worker{w("w1", "a")}, upstream: map[string]int{}}
	s.add("a", 200)
	s.want(t, "w1", 40)
	s.add("b", 200)
	s.want(t, "w1", 20, 20)
	s.add("c", 4)
	s.want(t, "w1", 18, 18, 4)
	s.workers = append(s.workers, w("w2", "a"))
	s.want(t, "w2", 19, 20, 1)
}

func TestIdleUpstreamYieldsItsSlots(t *testing.T) {
	s := &simulation{limit: 40, workers: []ownership.Worker{w("w1", "a")}, upstream: map[string]int{}}
	s.add("a", 200).Idle = true
	s.want(t, "w1", 40)
	s.add("b", 30)
	s.want(t, "w1", 10, 30)
}

func TestUnhealthyProxiesYieldTheirSlots(t *testing.T) {
	for total, want := range map[int]int{200: 40, 40: 5} {
		s := &simulation{limit: 40, workers: []ownership.Worker{w("w1", "a")}, upstream: map[string]int{}}
		u := s.add("a", total)
		s.settle(t)
		u.Unhealthy["w1"] = slices.Clone(u.Owned["w1"][:35])
		if s.want(t, "w1", want); len(u.Owned["w1"]) != 40 {
			t.Errorf("of %d proxies, w1 owns %d", total, len(u.Owned["w1"]))
		}
	}
}

// After each random change, proxies stop moving, no worker lacks an upstream that has
// proxies to spare, and no slot stays empty while proxies are free.
func TestSlotsConverge(t *testing.T) {
	for seed := range uint64(2000) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 2))
			s := &simulation{limit: 8 + random.IntN(40), upstream: map[string]int{}}
			for step := range 8 {
				switch random.IntN(5) {
				case 0, 1:
					s.workers = append(s.workers, w(fmt.Sprint("w", step), fmt.Sprint("z", random.IntN(2)), func(x *ownership.Worker) { x.Room = 1 + random.IntN(200) }))
				case 2, 3:
					u := s.add(fmt.Sprint("u", step), 1+random.IntN(1<<(2+random.IntN(6))))
					u.Idle, u.Keep = random.IntN(5) == 0, random.IntN(2)
				default:
					for _, u := range s.upstreams {
						for _, x := range s.workers {
							u.Unhealthy[x.ID] = slices.Clone(u.Owned[x.ID][:random.IntN(len(u.Owned[x.ID])+1)])
						}
					}
				}
				s.settle(t)
				s.checkServed(t)
			}
		})
	}
}

func (s *simulation) checkServed(t *testing.T) {
	t.Helper()
	for _, u := range s.upstreams {
		for _, x := range s.workers {
			switch {
			case u.Idle || len(u.Free) <= u.Keep:
			case len(u.Owned[x.ID]) == len(u.Unhealthy[x.ID]):
				t.Fatalf("%s has no healthy proxy of %s, which has %d free", x.ID, u.Name, len(u.Free))
			case x.Slots > 0:
				t.Fatalf("%s has %d empty slots, and %s has %d free proxies", x.ID, x.Slots, u.Name, len(u.Free))
			}
		}
	}
}
