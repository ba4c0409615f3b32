//go:build linux

package soak

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

var (
	databases  = []string{"db-1", "db-2", "db-3"} // the endpoints of the service db
	tcpCallers = []string{"billing", "search", "shop"}
)

// tcpStep is an action. If it switches the primary, it does so from former to target.
type tcpStep struct {
	step
	former, target string
}

func (s tcpStep) String() string {
	text := s.action + " with " + s.caller
	if s.abrupt {
		text += ", abruptly"
	}
	if s.target != s.former {
		text += " (" + s.former + " to " + s.target + ")"
	}
	return text
}

// tcpScenario is everything that a seed determines.
type tcpScenario struct {
	seed  uint64
	store string
	steps []tcpStep
}

func (s tcpScenario) String() string {
	text := fmt.Sprintf("tcp of seed %d [%s]", s.seed, s.store)
	for _, step := range s.steps {
		text += "\n\t" + step.String()
	}
	return text
}

// newTCPScenario has each action that fits its store once, in random order.
func newTCPScenario(seed uint64) tcpScenario {
	s := tcpScenario{seed: seed, store: []string{embeddedStore, redisStore, replicatedStore}[seed%3]}
	g := generator{Rand: rand.New(rand.NewPCG(seed, 2))}
	names := slices.Sorted(maps.Keys(tcpActions))
	g.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	primary := databases[0]
	for _, name := range names {
		action := tcpActions[name]
		if action.stores != nil && !slices.Contains(action.stores, s.store) {
			continue
		}
		next := tcpStep{step{action: name, caller: pick(g, tcpCallers...), abrupt: g.IntN(2) == 0}, primary, primary}
		for action.switches && next.target == primary {
			next.target = pick(g, databases...)
		}
		primary = next.target
		s.steps = append(s.steps, next)
	}
	return s
}

// coveringTCPSeeds have every action in both manners, and every loss of data on each store.
var coveringTCPSeeds = []uint64{1, 2, 6, 11, 81}

func (s tcpScenario) features() (all []string) {
	for _, step := range s.steps {
		all = append(all, fmt.Sprint(step.action, " ", step.abrupt), step.action+" "+s.store)
	}
	return all
}

func TestCoveringTCPSeeds(t *testing.T) {
	var missing []string
	for name, action := range tcpActions {
		missing = append(missing, name+" false", name+" true")
		for _, store := range action.stores {
			missing = append(missing, name+" "+store)
		}
	}
	for _, seed := range coveringTCPSeeds {
		features := newTCPScenario(seed).features()
		missing = slices.DeleteFunc(missing, func(name string) bool { return slices.Contains(features, name) })
	}
	if len(missing) > 0 {
		t.Errorf("no covering seed has %q; find one with -scenarios", missing)
	}
}
