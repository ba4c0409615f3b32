//go:build linux

// Package soak tests the availability, safety and recovery guarantees. It runs a
// whole deployment under faults drawn from a seed, while an observer that uses no
// Dodona code on the request path records what happens. Run it with make soak.
package soak

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/dodona-project/dodona/cmd/internal/systest"
)

var (
	firstSeed = flag.Uint64("seed", 0, "first seed; random if 0")
	runs      = flag.Uint64("runs", 0, "number of consecutive seeds")
	listOnly  = flag.Bool("scenarios", false, "print the scenarios without running them")
)

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && programs[os.Args[1]] != nil {
		fmt.Fprintln(os.Stderr, programs[os.Args[1]](os.Args[2:]))
		os.Exit(1)
	}
	os.Exit(m.Run())
}

func TestSoak(t *testing.T) {
	if *runs == 0 {
		t.Skip("soak test (run make soak)")
	}
	if *firstSeed == 0 {
		*firstSeed = 1 + rand.Uint64N(1e9)
	}
	if *listOnly {
		for i := range *runs {
			fmt.Println(newScenario(*firstSeed + i))
		}
		return
	}
	dir := systest.Programs(t)
	hasAutomaticRollouts = exec.Command(filepath.Join(dir, "dona"), "run", "--variant", "v1", "--help").Run() == nil
	if !hasAutomaticRollouts && os.Getenv("SYSTEST_BIN") == "" {
		t.Fatal("dona run --help failed; only the programs of an older commit may lack it")
	}
	// The relays of all seeds run in this process. With one thread per CPU, it would
	// get too small a share of a busy machine and delay every store call.
	runtime.GOMAXPROCS(max(runtime.GOMAXPROCS(0), 12))
	for i := range *runs {
		s := newScenario(*firstSeed + i)
		t.Run(fmt.Sprint(s.seed), func(t *testing.T) {
			t.Parallel()
			begin := time.Now()
			defer func() {
				result := map[bool]string{false: "ok  ", true: "FAIL"}[t.Failed()]
				fmt.Printf("%s %3.0fs %s\n", result, time.Since(begin).Seconds(), s)
			}()
			run(t, dir, s)
		})
	}
}

func run(t *testing.T, dir string, s scenario) {
	d := deploy(t, dir, s)
	stopProbes := d.background(d.probes()...)
	defer stopProbes()
	stopTraffic := d.background(d.traffic()...)
	defer stopTraffic()
	if !d.await("the deployment was ready for the first fault", d.warmedUp) {
		stopTraffic()
		stopProbes()
		t.Fatal(d.history.violations[0].guarantee, ": ", d.history.violations[0].text)
	}

	d.history.begin()
	stopOperator := d.background(d.supervise, d.writeFlags, d.driveBadRollout, d.driveGoodRollout, d.driveReleases)
	defer stopOperator()
	var faults sync.WaitGroup
	d.unhealed.Store(int32(len(s.faults)))
	for _, f := range s.faults {
		faults.Go(func() { d.apply(f) })
	}
	faults.Wait()
	d.awaitRecovery()
	stopOperator()
	stopTraffic()
	stopProbes()

	verdict := d.history.judge()
	fmt.Printf("seed %d: judged %d of %d requests; excused: %v\n", s.seed, verdict.judged, verdict.requests, verdict.excused)
	if len(verdict.violations) == 0 {
		t.Log(d.history.timeline())
		return
	}
	report := fmt.Sprintf("%s\n\n%s\n\nTimeline:\n%s", s, strings.Join(verdict.summary(), "\n"), d.history.timeline())
	d.Write("report.txt", report)
	d.Write("requests.txt", d.history.requestLog())
	t.Errorf("%s\nRepeat it with: make soak SEED=%d", report, s.seed)
}
