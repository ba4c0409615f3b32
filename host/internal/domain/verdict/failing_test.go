package verdict

import (
	"slices"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/internal/domain/tally"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// failing returns ten seconds of ten calls each.
func failing(percent uint64) Outcomes { return perSecond(tally.Rate{Bad: percent, Total: 100}) }

func TestLevelsOfFailure(t *testing.T) {
	burst := slices.Concat(failing(100)[:1], failing(0))
	for name, c := range map[string]struct {
		calls                                  Outcomes
		broken, serving, successor, keepsAlive bool
	}{
		"no calls":  {nil, false, false, false, false},
		"healthy":   {failing(0), false, true, false, false},
		"flawed":    {failing(30), false, false, true, false},
		"most fail": {failing(60), false, false, true, true},
		"all fail":  {failing(100), true, false, true, true},
		"one burst": {burst, true, false, false, false},
	} {
		got := []bool{c.calls.Broken(), c.calls.Serving(latestCalls), c.calls.FailsAsSuccessor(minFailureLimit, false), c.calls.PreventsStop(minFailureLimit)}
		if want := []bool{c.broken, c.serving, c.successor, c.keepsAlive}; !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
	if !Outcomes(nil).FailsAsSuccessor(0, true) || failing(0).FailsAsSuccessor(0, true) {
		t.Error("a failing successor must recover by serving, and not by getting no calls")
	}
}

func TestVerificationOfARollback(t *testing.T) {
	for name, c := range map[string]struct {
		stable, canary    Outcomes
		confirms, refutes bool
	}{
		"stable serves":       {failing(0), failing(30), true, false},
		"no calls yet":        {nil, failing(30), false, false},
		"stable is broken":    {failing(100), failing(30), false, true},
		"stable is far worse": {failing(80), failing(10), false, true},
		"both are bad":        {failing(80), failing(60), false, false},
	} {
		if c.stable.ConfirmsRollback() != c.confirms || c.stable.RefutesRollback(c.canary) != c.refutes {
			t.Errorf("%s: want confirms %t and refutes %t", name, c.confirms, c.refutes)
		}
	}
}

func TestStandbyTrial(t *testing.T) {
	side := func(failed, unusual uint64) *statev1.StandbyTrial_Calls {
		return &statev1.StandbyTrial_Calls{Total: 100, Failed: failed, Unusual: unusual}
	}
	for name, c := range map[string]struct {
		promoted, standby *statev1.StandbyTrial_Calls
		age               time.Duration
		want              TrialResult
	}{
		"too early":               {side(90, 90), side(0, 0), time.Second, ContinueTrial},
		"the standby works":       {side(90, 90), side(0, 0), 20 * time.Second, RollBack},
		"the standby returns 404": {side(90, 90), side(0, 90), 20 * time.Second, ContinueTrial},
		"the standby is worse":    {side(20, 20), side(90, 90), 20 * time.Second, EndTrial},
		"a shared outage":         {side(90, 90), side(90, 90), 2 * time.Minute, RestartTrial},
		"it never ends":           {side(90, 90), side(90, 90), time.Hour, EndTrial},
	} {
		since := now.Add(-c.age).UnixMilli()
		trial := &statev1.StandbyTrial{StartedMs: since, CountedSinceMs: since, Promoted: c.promoted, Standby: c.standby}
		if got := EvaluateTrial(trial, now); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}

func TestStandbyTrialAfterItsUsualTime(t *testing.T) {
	type calls = statev1.StandbyTrial_Calls
	failed := func(bad, total uint64) *calls {
		return &calls{Total: total, Failed: bad, Unusual: bad}
	}
	for name, c := range map[string]struct {
		promoted, standby *calls
		want              TrialResult
	}{
		"no visitor":                   {nil, nil, ContinueTrial},
		"too few calls to the standby": {failed(90, 90), failed(0, 3), ContinueTrial},
		"an early failure by chance":   {failed(15, 45), failed(1, 5), ContinueTrial},
		"better, but not yet proven":   {failed(70, 450), failed(0, 50), ContinueTrial},
		"proven late":                  {failed(120, 120), failed(0, 5), RollBack},
		"both fail":                    {failed(180, 450), failed(19, 50), EndTrial},
		"the standby returns 404":      {failed(450, 450), &calls{Total: 50, Unusual: 50}, EndTrial},
		"neither variant fails a read": {&calls{Total: 450, Unusual: 9}, failed(0, 50), EndTrial},
	} {
		since := now.Add(-time.Hour).UnixMilli()
		trial := &statev1.StandbyTrial{StartedMs: since, CountedSinceMs: since, Promoted: c.promoted, Standby: c.standby}
		if got := EvaluateTrial(trial, now); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}
