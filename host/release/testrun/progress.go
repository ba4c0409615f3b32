package testrun

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/variants"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/releasetests"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Keys lists the records of a service's tests.
func Keys(service string) []string { return []string{attemptKey(service), resultsKey(service)} }

func attemptKey(service string) string { return "svc/" + service + "/tests" }

func resultsKey(service string) string { return "svc/" + service + "/test-results" }

// CheckIndex returns the index of the check of a rollout's own tests, or -1.
func CheckIndex(r *statev1.Rollout) int {
	return slices.IndexFunc(r.GetSpec().GetAnalysis(), releasetests.IsCheck)
}

// BeforeTraffic reports whether a rollout may still begin its first step.
func BeforeTraffic(r *statev1.Rollout) bool {
	return records.Live(r) && r.StepStartedMs == 0 && r.Deferred == 0
}

// Results returns the newest report of a rollout's tests, or nil.
func Results(tx store.ReadTx, r *statev1.Rollout) (*donav1.TestResults, error) {
	if CheckIndex(r) < 0 {
		return nil, nil
	}
	var reported statev1.ReportedTests
	if err := records.LoadOptional(tx, resultsKey(r.Spec.Service), &reported); err != nil || reported.RolloutId != r.Id {
		return nil, err
	}
	return reported.Results, nil
}

// Summary returns what a rollout shows of its tests, or nil if it has none.
func Summary(tx store.ReadTx, r *statev1.Rollout) (*donav1.TestSummary, error) {
	if CheckIndex(r) < 0 || r.Tests != nil {
		return r.GetTests(), nil
	}
	attempt, err := loadAttempt(tx, r)
	return cmp.Or(attempt.Summary, &donav1.TestSummary{}), err
}

func loadAttempt(tx store.ReadTx, r *statev1.Rollout) (*statev1.TestAttempt, error) {
	attempt := &statev1.TestAttempt{}
	if err := records.LoadOptional(tx, attemptKey(r.Spec.Service), attempt); err != nil || attempt.RolloutId != r.Id {
		return &statev1.TestAttempt{}, err
	}
	return attempt, nil
}

// A Stage is how far the tests of a rollout are.
type Stage int

const (
	// None means that the rollout has no tests, or no longer waits for them.
	None Stage = iota
	// Due means that an endpoint can claim them, once the canary is ready for its first step.
	Due
	// Running means that an endpoint has the lease.
	Running
	// Blocked means that there are no results, and no endpoint can run the tests.
	Blocked
	// Reported means that the check's plugin has results to decide on.
	Reported
)

// Progress describes the tests of a rollout before its first step.
type Progress struct {
	Stage  Stage
	Detail string    // for people; empty with None and Reported
	Remedy string    // what to do; set only if the stage is Blocked, or the results allow no verdict
	Advice string    // Remedy, with the alternative
	Since  time.Time // Running: the start, by the wall clock

	attempt    *statev1.TestAttempt
	pairs      []variants.TestPair
	candidates []variants.TestPair // Due: those that may claim
}

// Expected reports whether results are about to arrive.
func (p Progress) Expected() bool { return p.Stage == Due || p.Stage == Running }

// Progress reads the state of a rollout's tests.
func (l *Leases) Progress(tx store.ReadTx, r *statev1.Rollout) (Progress, error) {
	if CheckIndex(r) < 0 || !BeforeTraffic(r) {
		return Progress{}, nil
	}
	service, canary := r.Spec.Service, r.Spec.CanaryVariant
	attempt, attemptErr := loadAttempt(tx, r)
	pairs, pairsErr := l.Variants.TestPairs(tx, service, canary, r.Spec.StableVariant)
	if err := cmp.Or(attemptErr, pairsErr); err != nil {
		return Progress{}, err
	}
	p := Progress{attempt: attempt, pairs: pairs}
	exhausted := attempt.Number >= releasetests.MaxAttempts
	if !exhausted {
		p.candidates = slices.DeleteFunc(slices.Clone(pairs), func(pair variants.TestPair) bool { return !mayRun(pair, attempt) })
	}
	remedy := "correct that and restart " + canary
	switch {
	case attempt.ReportedMs == 0 && units.ToMS(tx.Now()) < attempt.ExpiresMs:
		p.Stage, p.Since = Running, units.FromMS(attempt.ClaimedUnixMs)
		p.Detail = "running on endpoint " + attempt.Lease.GetEndpointId() + attemptNote(attempt.Number)
	case len(p.candidates) > 0:
		p.Stage, p.Detail = Due, "waiting for an endpoint of "+canary+" to run them"+attemptNote(attempt.Number+1)
	case attempt.ReportedMs != 0:
		p.Stage = Reported
	case exhausted:
		p.Stage, p.Detail = Blocked, fmt.Sprintf("the tests were started %d times, and an endpoint went away before the last run ended", attempt.Number)
	case len(pairs) == 0:
		p.Stage, p.Detail = Blocked, "no healthy endpoint of "+canary+" has tests"
		remedy = "start " + canary + " with --test"
	default:
		p.Stage, p.Detail = Blocked, r.Spec.StableVariant+" has no healthy endpoint that the tests may call"
		remedy = "start " + r.Spec.StableVariant + " where " + canary + " can call it"
	}
	if exhausted {
		remedy = "abort the rollout and release " + canary + " again"
	}
	if p.Stage == Blocked || p.Stage == Reported && attempt.Inconclusive {
		p.Remedy, p.Advice = remedy, remedy+", or to skip the tests, run: dona rollout promote "+service
	}
	return p, nil
}

func attemptNote(number uint32) string {
	if number == 1 {
		return ""
	}
	return fmt.Sprintf(", attempt %d of %d", number, releasetests.MaxAttempts)
}

// mayRun reports whether an endpoint may follow an attempt that is over. After results without a
// verdict, only one that has started since may, because the others would run the same command.
func mayRun(pair variants.TestPair, last *statev1.TestAttempt) bool {
	e := pair.Canary
	restarted := e.Endpoint.GetId() == last.Lease.GetEndpointId() && e.InstanceId != last.Lease.GetInstanceId()
	isNew := restarted || e.RegisteredMs > last.ReportedMs
	wanted := last.ReportedMs == 0 || last.Inconclusive && isNew
	return wanted && len(pair.Stable) > 0
}
