package verdictsim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/release/rollout"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// print reports that a process has printed errors since its start, each of them count times.
func (h *host) print(variant string, process uint64, count uint32, kinds ...int) {
	h.reportErrors(variant, process, true, count, kinds)
}

func (h *host) startProcess(variant string, process uint64) {
	h.reportErrors(variant, process, false, 0, nil)
}

func (h *host) reportErrors(variant string, process uint64, reconnected bool, count uint32, kinds []int) {
	counts := &donav1.ErrorCounts{ProcessId: process}
	for _, kind := range kinds {
		counts.Errors = append(counts.Errors, &donav1.UncaughtError{Id: fmt.Sprintf("%08x", kind), Type: "KeyError", Place: fmt.Sprint("views.py:", kind), Count: count})
	}
	h.register(&donav1.EndpointHeartbeat{
		EndpointId: variant, Address: variant + ":80", Variant: variant, Region: "eu", Inspect: new(true), Reconnected: reconnected, Errors: counts,
	})
}

// withOutput starts the rollout of a healthy version on a small site. v1 has printed error 1.
func withOutput(t *testing.T, settings func(*donav1.StartRolloutRequest), test func(*testing.T, *simulation)) {
	c := smallSite(team(4, 4, func(*exchange) {}), 1)
	c.settings = settings
	c.run(t, func(t *testing.T, s *simulation) {
		s.startProcess(stable, 1)
		s.print(stable, 1, 1, 1)
		s.startProcess(canary, 2)
		s.awaitFirstStep()
		test(t, s)
	})
}

func (s *simulation) awaitFirstStep() {
	time.Sleep(2 * time.Second) // for an automatic start
	s.sendTraffic(time.Minute, func() bool { return s.detail().Status.StepPercent == 0 })
}

func (s *simulation) expectErrorAlarms(places ...string) {
	s.t.Helper()
	time.Sleep(2 * time.Second)
	var got []string
	for _, alarm := range s.alarmTexts() {
		_, place, _ := strings.Cut(alarm, "KeyError at ")
		place, _, _ = strings.Cut(place, ";")
		got = append(got, place)
	}
	if !slices.Equal(got, places) {
		s.t.Fatalf("the alarms are %q, want errors at %q", s.rollouts.Alarms(), places)
	}
}

func TestNewErrorOnlyWarns(t *testing.T) {
	withOutput(t, withBake, func(t *testing.T, s *simulation) {
		s.print(canary, 2, 4000, 1, 2)
		s.print(canary, 3, 1000, 2)
		s.print(canary, 2, 4000, 1, 2)
		s.expectErrorAlarms("views.py:2")
		if c := s.detail().Comparison; !c.ErrorsCompared || len(c.NewErrors) != 1 || c.NewErrors[0].Count != 5000 {
			t.Errorf("plugins get %v", c.NewErrors)
		}
		s.awaitPromotion(canary)
		s.sendTraffic(30*time.Minute, always)
		s.expectEndedWarning(`^v2 prints a new uncaught error: KeyError at views.py:2; count: 5000, and none on v1; to go back, run: .* --difference 'uncaught:00000002'$`)
		if s.count(rollout.Held) > 0 || s.testRuns() {
			t.Error("the error has held the rollout or moved traffic")
		}
		s.print(canary, 2, 4000, 1, 2, 3)
		must(t, s.accept(canary, "uncaught:00000002"))
		s.expectErrorAlarms("views.py:3")
		s.print(stable, 1, 1, 1, 3) // as an outage of the database would cause
		s.expectErrorAlarms()
	})
}

func TestNewErrorKeepsAStandbyWhileItRecurs(t *testing.T) {
	withOutput(t, func(r *donav1.StartRolloutRequest) { r.Auto = true }, func(t *testing.T, s *simulation) {
		s.replay(time.Hour)
		s.print(canary, 2, 1, 2)
		time.Sleep(50 * time.Minute)
		s.expectEndedWarning("views.py:2")
		s.print(canary, 2, 1, 2) // the same report again
		time.Sleep(25 * time.Minute)
		s.expectErrorAlarms()
		s.expectRunning(canary)
	})
}

func TestRareErrorOfAnEarlierVersionIsOld(t *testing.T) {
	withOutput(t, withBake, func(_ *testing.T, s *simulation) {
		s.awaitPromotion(canary)
		time.Sleep(bakeTime + 15*time.Minute)
		s.expectRunning(canary)
		s.startProcess("v3", 3)
		s.print("v3", 3, 1, 1, 2)
		s.awaitFirstStep()
		s.expectErrorAlarms("views.py:2")
	})
}

func TestErrorOfARejectedVersionStaysNew(t *testing.T) {
	withOutput(t, withBake, func(t *testing.T, s *simulation) {
		s.print(canary, 2, 1, 2, 3)
		s.rollBack()
		s.expectErrorAlarms()
		if n := len(s.detail().Comparison.NewErrors); n != 2 {
			t.Errorf("the report has %d errors", n)
		}
		s.startProcess("v3", 3)
		s.print("v3", 3, 1, 2)
		s.awaitFirstStep()
		s.expectErrorAlarms("views.py:2")
	})
}

func TestErrorsRequireBothOutputsAndTheSetting(t *testing.T) {
	c := smallSite(team(4, 4, func(*exchange) {}), 1)
	c.run(t, func(t *testing.T, s *simulation) {
		s.startProcess(canary, 2)
		s.print(canary, 2, 1, 2)
		s.awaitFirstStep()
		s.expectErrorAlarms()
		const warning = "uncaught errors are not compared, because v1 was not started with dona run --inspect"
		if d := s.detail(); d.Comparison.ErrorsCompared || !slices.Contains(d.Status.Warnings, warning) {
			t.Errorf("the warnings are %q", d.Status.Warnings)
		}
	})
	withOutput(t, func(r *donav1.StartRolloutRequest) { r.Inspect = new(false) }, func(_ *testing.T, s *simulation) {
		s.print(canary, 2, 1, 2)
		s.expectErrorAlarms()
	})
}
