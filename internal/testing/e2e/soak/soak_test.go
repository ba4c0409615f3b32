//go:build linux

// Package soak tests the availability, safety and recovery guarantees. It runs a whole
// deployment under faults and an operator's actions, both drawn from a seed, while an observer
// that uses no Dodona code on the request path records what happens. A second scenario, in the
// files rules_*, tests that no loss or restart loosens a rule. A third, in the files tcp_*, tests
// where a database's writes go. Run all with make soak.
package soak

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

var (
	firstSeed = flag.String("seed", "0", "first seed, or several with commas; 0 is random, and cover selects seeds that have every kind of action")
	runs      = flag.Uint64("runs", 0, "number of consecutive seeds")
	only      = flag.String("only", "", "run only this scenario: faults, rules or tcp")
	listOnly  = flag.Bool("scenarios", false, "print the scenarios without running them")
)

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && programs[os.Args[1]] != nil {
		fmt.Fprintln(os.Stderr, programs[os.Args[1]](os.Args[2:]))
		os.Exit(1)
	}
	os.Exit(m.Run())
}

// coveringSeeds have every action and operation between them, sites with and without bake, and a boundary.
var coveringSeeds = []uint64{70, 921, 1943, 2015, 3078, 3086, 3557, 3884, 4676, 5899, 10087, 52696, 100571}

func selectedSeeds(covering []uint64) (seeds []uint64, err error) {
	if *firstSeed == "cover" {
		return covering, nil
	}
	for text := range strings.SplitSeq(*firstSeed, ",") {
		first, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			return nil, err
		}
		first = cmp.Or(first, 1+rand.Uint64N(1e9))
		for i := range *runs {
			seeds = append(seeds, first+i)
		}
	}
	return seeds, nil
}

func TestCoveringSeeds(t *testing.T) {
	missing := slices.AppendSeq(slices.Collect(maps.Keys(actions)), maps.Keys(operations))
	for _, seed := range coveringSeeds {
		s := newScenario(seed)
		missing = slices.DeleteFunc(missing, func(name string) bool {
			return s.operation == name || slices.ContainsFunc(s.faults, func(f fault) bool { return f.action == name })
		})
	}
	if len(missing) > 0 {
		t.Errorf("no covering seed has %q; find one with -scenarios", missing)
	}
	if !slices.ContainsFunc(coveringSeeds, func(seed uint64) bool { return newScenario(seed).hasBoundary() }) {
		t.Error("no covering seed has a boundary")
	}
	for _, bakes := range []bool{false, true} {
		releases := func(seed uint64) bool {
			s := newScenario(seed)
			return s.operation == "two-releases" && s.bakes() == bakes
		}
		if !slices.ContainsFunc(coveringSeeds, releases) {
			t.Errorf("no covering seed has two-releases with bake=%t", bakes)
		}
	}
}

func TestSoak(t *testing.T) {
	if *runs == 0 {
		t.Skip("soak test (run make soak)")
	}
	trials, err := selectedTrials()
	systest.Must(t, err)
	if *listOnly {
		for _, each := range trials {
			fmt.Println(each.scenario)
		}
		return
	}
	dir := systest.Programs(t)
	// The relays of all seeds run in this process. With one thread per CPU, it would
	// get too small a share of a busy machine and delay every store call.
	runtime.GOMAXPROCS(max(runtime.GOMAXPROCS(0), 12))
	t.Cleanup(func() {
		if totals.requests.Load() > 0 {
			fmt.Printf("under faults, judged %d of %d requests; starvation excused %d\n", totals.judged.Load(), totals.requests.Load(), totals.starved.Load())
		}
	})
	for _, each := range trials {
		t.Run(each.name, func(t *testing.T) {
			t.Parallel()
			begin := time.Now()
			defer func() {
				result := map[bool]string{false: "ok  ", true: "FAIL"}[t.Failed()]
				headline, _, _ := strings.Cut(each.scenario.String(), "\n")
				fmt.Printf("%s %3.0fs %s\n", result, time.Since(begin).Seconds(), headline)
			}()
			each.run(t, dir)
		})
	}
}

// trial is one seed of one scenario.
type trial struct {
	name     string
	scenario fmt.Stringer
	run      func(t *testing.T, programs string)
}

func selectedTrials() (trials []trial, err error) {
	if !slices.Contains([]string{"", "faults", "rules", "tcp"}, *only) {
		return nil, fmt.Errorf("the scenario must be faults, rules or tcp, got %q", *only)
	}
	faultSeeds, err := selectedSeeds(coveringSeeds)
	if err != nil {
		return nil, err
	}
	for _, seed := range faultSeeds {
		s := newScenario(seed)
		trials = append(trials, trial{fmt.Sprint("faults-", seed), s, func(t *testing.T, programs string) { run(t, programs, s) }})
	}
	ruleSeeds, err := selectedSeeds(coveringRuleSeeds)
	if err != nil {
		return nil, err
	}
	for _, seed := range ruleSeeds {
		s := newRulesScenario(seed)
		trials = append(trials, trial{fmt.Sprint("rules-", seed), s, func(t *testing.T, programs string) { runRules(t, programs, s) }})
	}
	tcpSeeds, err := selectedSeeds(coveringTCPSeeds)
	if err != nil {
		return nil, err
	}
	for _, seed := range tcpSeeds {
		s := newTCPScenario(seed)
		trials = append(trials, trial{fmt.Sprint("tcp-", seed), s, func(t *testing.T, programs string) { runTCP(t, programs, s) }})
	}
	return slices.DeleteFunc(trials, func(each trial) bool { return !strings.HasPrefix(each.name, *only) }), nil
}

func run(t *testing.T, dir string, s scenario) {
	d := deploy(t, dir, s)
	stopProbes := d.background(d.probes()...)
	defer stopProbes()
	stopTraffic := d.background(append(d.traffic(), d.boundary.fetchPages)...)
	defer stopTraffic()
	if !d.await("the deployment was ready for the first fault", d.warmedUp) {
		stopTraffic()
		stopProbes()
		t.Fatal(d.history.violations[0].guarantee, ": ", d.history.violations[0].text)
	}

	d.history.begin()
	stopSupervisors := d.background(d.supervise, d.site.watchInstances)
	defer stopSupervisors()
	operation := operations[s.operation]
	d.site.perform(operation.prepare)

	d.history.event("the faults and the operation %s begin", s.operation)
	d.unhealed.Store(int32(len(s.faults)))
	d.disturbed.Store(true)
	stopOperator := d.background(d.writeFlags, d.disableFlags, d.driveBadRollout, d.driveGoodRollout)
	defer stopOperator()
	var all sync.WaitGroup
	for _, f := range s.faults {
		all.Go(func() { d.apply(f) })
	}
	time.Sleep(s.operationStart)
	d.site.perform(operation.run)
	all.Wait()

	d.awaitRecovery()
	stopOperator()
	stopSupervisors()
	stopTraffic()
	d.boundary.callAfterRecovery()
	stopProbes()
	d.boundary.check()
	d.report()
}

// totals counts the requests of all seeds.
var totals struct{ requests, judged, starved atomic.Int64 }

// report judges the history, which must be complete.
func (d *deployment) report() {
	s := d.scenario
	verdict := d.history.judge()
	fmt.Printf("seed %d: judged %d of %d requests; excused: %v\n", s.seed, verdict.judged, verdict.requests, verdict.excused)
	totals.requests.Add(int64(verdict.requests))
	totals.judged.Add(int64(verdict.judged))
	totals.starved.Add(int64(verdict.excused[starvedExcuse]))
	d.reportViolations(s, verdict, "faults")
}

// reportViolations fails the test if there are any. name selects the scenario in make soak.
func (d *deployment) reportViolations(s fmt.Stringer, v verdict, name string) {
	if len(v.violations) == 0 {
		d.t.Log(d.history.timeline())
		return
	}
	report := fmt.Sprintf("%s\n\n%s\n\nTimeline:\n%s", s, strings.Join(v.summary(), "\n"), d.history.timeline())
	d.Write("report.txt", report)
	d.Write("requests.txt", d.history.requestLog())
	d.t.Errorf("%s\nRepeat it with: make soak ONLY=%s SEED=%d", report, name, d.scenario.seed)
}
