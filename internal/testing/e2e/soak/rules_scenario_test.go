//go:build linux

package soak

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// ruleCallers are also the callers' service names. See startCaller for their programs.
var ruleCallers = []string{"billing", "edge", "search", "shop"}

var wrongPlaces = []place{
	{"eu-wst", behindNAT}, {"", behindNAT}, {"eu-wst", "eu-west"}, {"", "eu-central"}, {"us-east", "eu-west"}, {"eu-west", "us-east"},
}

func initialRules() rules {
	return rules{
		regions:  map[string]region{"eu-west": {"eu", true}, "eu-central": {"eu", true}, "us-east": {"", true}},
		services: map[string]serviceRules{},
		places: map[string]place{
			"billing": {"eu-central", "eu-central"}, "edge": {"us-east", "us-east"},
			"search": {"eu-west", behindNAT}, "shop": {"eu-west", "eu-west"},
		},
	}
}

// change is an admin's command, or a caller's new place, with the rules that result.
type change struct {
	kind, command string
	result        rules
}

// These kinds of change repeat a command without one of its restrictions.
const omitsIngressRegions, omitsSharingRegions, omitsResidency = "omit-ingress-regions", "omit-sharing-regions", "omit-residency"

// changeKinds draw a change, which need not have an effect.
var changeKinds = map[string]func(generator, rules) (command string, result rules){
	"region": func(g generator, r rules) (string, rules) {
		name, next := pick(g, ruleRegions...), region{pick(g, "eu", "eu", "us", ""), g.IntN(4) > 0}
		return regionCommand(name, next), r.with(func(r rules) { r.regions[name] = next })
	},
	"delete-region": func(g generator, r rules) (string, rules) {
		name := pick(g, ruleRegions...)
		return "region delete " + name, r.with(func(r rules) { delete(r.regions, name) })
	},
	"exception": changeService(func(_ generator, name string, s *serviceRules) string {
		s.exception = !s.exception
		return fmt.Sprintf("policy set %s --cross-boundary=%t", name, s.exception)
	}),
	"residency": changeService(func(g generator, name string, s *serviceRules) string {
		s.residency = pick(g, nil, nil, ruleRegions[:2], ruleRegions[2:])
		if s.residency == nil {
			return "policy set " + name + " --clear-residency"
		}
		return "policy set " + name + " --region " + strings.Join(s.residency, ",")
	}),
	"sharing": changeService(func(g generator, name string, s *serviceRules) string {
		switch g.IntN(4) {
		case 0:
			s.consumers, s.consumerRegions = nil, nil
			return "share clear " + name
		case 1:
			s.consumers, s.consumerRegions = []string{"*"}, g.allButOne(ruleRegions)
			return shareCommand(name, *s) + " --region " + strings.Join(s.consumerRegions, ",")
		case 2:
			s.consumers, s.consumerRegions = g.allButOne(ruleCallers), nil
			return shareCommand(name, *s) + " --clear-regions"
		}
		s.consumers = g.allButOne(ruleCallers)
		return shareCommand(name, *s) // which keeps the regions
	}),
}

func changeService(edit func(generator, string, *serviceRules) string) func(generator, rules) (string, rules) {
	return func(g generator, r rules) (string, rules) {
		name := pick(g, ruleServices...)
		s := r.services[name]
		command := edit(g, name, &s)
		return command, r.with(func(r rules) { r.services[name] = s })
	}
}

func shareCommand(name string, s serviceRules) string {
	return "share set " + name + " --consumer " + strings.Join(s.consumers, ",")
}

func regionCommand(name string, r region) string {
	boundary, network := "--clear-boundary", "--clear-networks"
	if r.boundary != "" {
		boundary = "--boundary " + r.boundary
	}
	if r.hasNetwork {
		network = "--network " + networks[name] + ".0.0/16"
	}
	return strings.Join([]string{"region set", name, boundary, network}, " ")
}

func (g generator) allButOne(names []string) []string {
	i := g.IntN(len(names))
	return slices.Delete(slices.Clone(names), i, i+1)
}

// step is an action with the changes that it makes.
type step struct {
	action  string
	caller  string
	changes []change
	between []change // made between two restores
	pending []change // made between the adoption of a store and its release
	abrupt  bool     // processes are killed, packets are dropped, and a store is lost right after the changes
}

func (s step) String() string {
	text := s.action
	if s.action != changeRules {
		text += " with " + s.caller
	}
	if s.abrupt {
		text += ", abruptly"
	}
	var commands []string
	for _, c := range slices.Concat(s.changes, s.between, s.pending) {
		commands = append(commands, c.command)
	}
	return text + " (" + strings.Join(commands, "; ") + ")"
}

// rulesScenario is everything that a seed determines.
type rulesScenario struct {
	seed  uint64
	store string
	steps []step
}

func (s rulesScenario) String() string {
	text := fmt.Sprintf("rules of seed %d [%s]", s.seed, s.store)
	for _, step := range s.steps {
		text += "\n\t" + step.String()
	}
	return text
}

// newRulesScenario has each action that fits its store once, in random order. Before each, an admin
// loosens the rules, so that the action has something to forbid and something to keep serving. Before
// about half of them, it also begins a release, which the action takes back.
func newRulesScenario(seed uint64) rulesScenario {
	s := rulesScenario{seed: seed, store: []string{embeddedStore, redisStore}[seed%2]}
	g := rulesGenerator{generator{Rand: rand.New(rand.NewPCG(seed, 1))}, initialRules()}
	s.steps = []step{{action: changeRules, changes: g.hideNarrowRoute()}}
	names := slices.Sorted(maps.Keys(ruleActions))
	g.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	for _, name := range names {
		action := ruleActions[name]
		if name == changeRules || action.store != "" && action.store != s.store {
			continue
		}
		before := step{action: changeRules}
		next := step{action: name, caller: pick(g.generator, ruleCallers...), abrupt: g.IntN(2) == 0}
		before.changes = slices.Concat(g.prepare(next.caller), g.changeNarrowRoute(), g.repeatWithOmissions())
		restoresTwice := strings.HasSuffix(name, twice)
		if restoresTwice || name != wrongRegion && g.IntN(2) == 0 {
			before.changes = append(before.changes, g.release()...)
			next.changes = g.withdraw()
		}
		others := slices.DeleteFunc(slices.Clone(ruleCallers), func(name string) bool { return name == next.caller })
		switch {
		case name == wrongRegion:
			next.changes = g.misplace(next.caller)
		case restoresTwice: // the other callers keep running, and must follow the last change
			next.changes = append(next.changes, g.tighten(next.caller)...)
			next.between = slices.Concat(g.changeNarrowRoute(), g.loosen(others...))
			next.pending = g.tighten(others...)
		case action.store != "": // a loss must undo neither direction
			next.changes = slices.Concat(next.changes, g.changeNarrowRoute(), g.loosen(ruleCallers...), g.tighten(next.caller))
			next.pending = pick(g.generator, g.loosen, g.tighten)(others...)
		default:
			next.changes = slices.Concat(next.changes, g.changeNarrowRoute(), g.tighten(next.caller))
		}
		s.steps = append(s.steps, before, next)
	}
	return s
}

type rulesGenerator struct {
	generator
	rules rules // after the changes so far
}

// apply makes a given change.
func (g *rulesGenerator) apply(kind, command string, edit func(*rules)) change {
	next := g.rules.with(func(rules) {})
	edit(&next)
	g.rules = next
	return change{kind, command, next}
}

// hideNarrowRoute stops sharing pay with the proxy that may use rates.
func (g *rulesGenerator) hideNarrowRoute() []change {
	pay := serviceRules{consumers: []string{"billing", "search", "shop"}}
	return []change{g.apply("sharing", shareCommand("pay", pay), func(r *rules) { r.services["pay"] = pay })}
}

func (g *rulesGenerator) changeNarrowRoute() []change {
	command, regions := "ingress set pay "+narrowRoute+" --clear-regions", pick(g.generator, nil, ruleRegions[:1], ruleRegions[2:])
	if regions != nil {
		command = "ingress set pay " + narrowRoute + " --region " + regions[0]
	}
	return []change{g.apply("ingress", command, func(r *rules) { r.narrowRegions = regions })}
}

// repeatWithOmissions sets each rule that has regions again without them, which must change nothing.
func (g *rulesGenerator) repeatWithOmissions() (changes []change) {
	add := func(kind, command string, regions []string) {
		if regions != nil {
			changes = append(changes, change{kind, command, g.rules})
		}
	}
	add(omitsIngressRegions, "ingress set pay "+narrowRoute, g.rules.narrowRegions)
	for _, name := range ruleServices {
		s := g.rules.services[name]
		add(omitsSharingRegions, shareCommand(name, s), s.consumerRegions)
		add(omitsResidency, fmt.Sprintf("policy set %s --cross-boundary=%t", name, s.exception), s.residency)
	}
	return changes
}

// draw returns one change with the wanted result, or none. Every kind that can have that result
// is equally likely.
func (g *rulesGenerator) draw(wanted func(rules) bool) []change {
	const attempts = 50
	kinds := slices.Sorted(maps.Keys(changeKinds))
	for _, i := range g.Perm(len(kinds)) {
		for range attempts {
			if command, result := changeKinds[kinds[i]](g.generator, g.rules); wanted(result) {
				g.rules = result
				return []change{{kinds[i], command, result}}
			}
		}
	}
	return nil
}

func (g *rulesGenerator) tighten(callers ...string) []change {
	return g.draw(func(next rules) bool { return closed(g.rules, next, callers...) > 0 })
}

func (g *rulesGenerator) loosen(callers ...string) []change {
	return g.draw(func(next rules) bool {
		return closed(next, g.rules, callers...) > 0 && closed(g.rules, next, ruleCallers...) == 0
	})
}

// prepare makes some changes, after which a boundary usually exists, half of all paths are open
// and the caller has one.
func (g *rulesGenerator) prepare(caller string) []change {
	const maxChanges = 6
	changes := slices.Concat(g.tighten(ruleCallers...), g.loosen(caller))
	for range maxChanges {
		switch {
		case !g.rules.hasBoundary():
			changes = append(changes, g.draw(rules.hasBoundary)...)
		case closed(rules{}, g.rules, caller) == len(ruleEndpoints):
			changes = append(changes, g.loosen(caller)...)
		case 2*closed(rules{}, g.rules, ruleCallers...) > len(ruleCallers)*len(ruleEndpoints):
			changes = append(changes, g.loosen(ruleCallers...)...)
		}
	}
	return changes
}

// misplace moves a caller to a wrong place, if possible one in which its cache allows too much.
func (g *rulesGenerator) misplace(caller string) []change {
	var c change
	for _, i := range g.Perm(len(wrongPlaces)) {
		p := wrongPlaces[i]
		c = change{p.String(), "declare " + p.String(), g.rules.with(func(r rules) { r.places[caller] = p })}
		if closed(g.rules, c.result, caller) > 0 {
			break
		}
	}
	g.rules = c.result
	return []change{c}
}

// coveringRuleSeeds have every action in both manners, every kind of change and every wrong place. They
// have a rollback and a kill switch in every action that can have them.
var coveringRuleSeeds = []uint64{1, 3, 31, 88, 109, 526}

// features lists what coveringRuleSeeds must have.
func (s rulesScenario) features() (all []string) {
	for _, step := range s.steps {
		all = append(all, fmt.Sprint(step.action, " ", step.abrupt))
		for _, c := range step.changes {
			all = append(all, c.kind, step.action+" "+c.kind)
		}
	}
	return all
}

func TestCoveringRuleSeeds(t *testing.T) {
	missing := slices.AppendSeq([]string{"ingress", omitsIngressRegions, omitsSharingRegions, omitsResidency}, maps.Keys(changeKinds))
	for name := range ruleActions {
		missing = append(missing, name+" false", fmt.Sprint(name, " ", name != changeRules))
		if name != changeRules && name != wrongRegion {
			missing = append(missing, name+" rollback", name+" kill-switch")
		}
	}
	for _, p := range wrongPlaces {
		missing = append(missing, p.String())
	}
	for _, seed := range coveringRuleSeeds {
		s := newRulesScenario(seed)
		if again := newRulesScenario(seed); s.String() != again.String() {
			t.Fatalf("got %s, then %s", s, again)
		}
		if !s.steps[0].changes[0].result.hidesNarrowRoute() {
			t.Errorf("seed %d does not begin with a hidden route", seed)
		}
		missing = slices.DeleteFunc(missing, func(name string) bool { return slices.Contains(s.features(), name) })
	}
	if len(missing) > 0 {
		t.Errorf("no covering seed has %q; find one with -scenarios", missing)
	}
}
