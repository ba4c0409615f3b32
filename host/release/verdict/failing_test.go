package verdict

import (
	"slices"
	"testing"

	"github.com/dodona-project/dodona/host/release/callstats"
)

// failing returns ten seconds of ten calls each.
func failing(percent uint64) Outcomes { return perSecond(callstats.Rate{Bad: percent, Total: 100}) }

func TestLevelsOfFailure(t *testing.T) {
	burst := slices.Concat(failing(100)[:1], failing(0))
	for name, c := range map[string]struct {
		calls                                Outcomes
		broken, serving, exceeds, keepsAlive bool
	}{
		"no calls":  {nil, false, false, false, false},
		"healthy":   {failing(0), false, true, false, false},
		"flawed":    {failing(30), false, false, true, false},
		"most fail": {failing(60), false, false, true, true},
		"all fail":  {failing(100), true, false, true, true},
		"one burst": {burst, true, false, false, false},
	} {
		got := []bool{c.calls.Broken(), c.calls.Serving(latestCalls), c.calls.Exceeds(minFailureLimit), c.calls.PreventsStop(minFailureLimit)}
		if want := []bool{c.broken, c.serving, c.exceeds, c.keepsAlive}; !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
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
