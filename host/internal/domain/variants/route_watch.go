package variants

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/domain/calls"
	"github.com/dodona-project/dodona/host/internal/state/apperrors"
	"github.com/dodona-project/dodona/host/internal/state/rollouts"
	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/judge"
	"github.com/dodona-project/dodona/internal/shape"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	maxTests    = 16
	maxWarnings = 3 // for each release
)

// watchRoutes acts on the findings of package judge. It rolls back a promoted variant on a proof, and
// otherwise puts the tests and warnings in l's history, after the given ones. During the steps, a
// proof reaches the rollout through the gate's plugin instead, which a user may have replaced.
func (m *Manager) watchRoutes(tx store.Tx, l *lineup, warnings []string, durability store.Durability) (*statev1.Rollout, error) {
	l.expireBakeRollback(tx.Now())
	bake, bakeErr := m.followBake(tx, l)
	releases, releasesErr := m.releases(tx, l, bake.GetEvidence())
	printed, printedErr := apperrors.Load(tx, l.service)
	outcomes, err := calls.LoadOutcomes(tx, l.service)
	if err := cmp.Or(bakeErr, releasesErr, printedErr, err); err != nil {
		return nil, err
	}
	next, wall := suspicions{&statev1.Suspicions{Watch: &donav1.RouteWatch{}, Warnings: warnings}}, m.WallClock()
	var retained []calls.Release
	for _, r := range releases {
		retained = append(retained, r.Release)
		stored := outcomes.Of(r.Release, r.accepted)
		findings := l.evaluate(r, stored, wall)
		proven := slices.IndexFunc(findings, func(f judge.Finding) bool { return f.Level == judge.Proven && r.mayAct(f) })
		if proven >= 0 && r.phase != inSteps {
			rolledBack, err := m.rollBack(tx, l, r, r.breach(findings[proven]), durability)
			if err != nil || rolledBack != nil {
				return rolledBack, err
			}
		}
		newErrors := r.newErrors(printed, tx.Now())
		if r.phase == inBake {
			noteUnproven(l.Bake, bake.Evidence, findings, len(newErrors) > 0, tx.Now())
			next.coverUntried(r, stored.WorkedRoutes)
			// Only the direct predecessor may get writes, so it stays beside an older fallback.
			if l.Bake.Unproven != "" && r.writes != "" && awaitsWrites(bake.Evidence, findings) {
				next.Kept = append(next.Kept, r.writes)
			}
		}
		next.warn(l.service, r, findings, tx.Now())
		next.warnAboutErrors(l.service, r, newErrors, tx.Now())
		next.test(r, findings, wall)
	}
	if alarm := l.BakeRollback.GetAlarm(); alarm != "" {
		next.Warnings = append(next.Warnings, alarm)
	}
	if err := m.auditTests(tx, l, next.Watch, durability); err != nil {
		return nil, err
	}
	if proto.Size(next.Watch) == 0 {
		next.Watch = nil
	}
	l.Suspicions = next.Suspicions
	promoted := slices.ContainsFunc(releases, func(r release) bool { return r.phase != inSteps })
	if !promoted && len(next.Warnings) == 0 && l.BakeRollback == nil {
		l.Suspicions = nil
	}
	outcomes.Retain(retained, l.stableVariant())
	return nil, outcomes.Save(tx, bake.Enabled)
}

// endTests ends the tests until the next tick, which also deletes the outcomes that are no longer required.
func (h history) endTests(keepWarnings bool) {
	next := &statev1.Suspicions{}
	if keepWarnings {
		next.Warnings, next.Kept = h.Suspicions.GetWarnings(), h.Suspicions.GetKept()
	}
	h.Suspicions = next
}

// Warnings returns what looks worse or cannot be compared, for the status of a rollout.
func (m *Manager) Warnings(tx store.ReadTx, service string, r *statev1.Rollout) ([]string, error) {
	suspected, suspectedErr := m.suspectedIn(tx, service, r)
	uncompared, err := uncomparedErrors(tx, service, r)
	return slices.Concat(suspected, uncompared), cmp.Or(suspectedErr, err)
}

// suspectedIn returns the service's warnings if they are about a rollout's variant.
func (m *Manager) suspectedIn(tx store.ReadTx, service string, r *statev1.Rollout) ([]string, error) {
	if m.Records == nil {
		return nil, nil
	}
	h, err := m.Records.VariantHistory(tx, service)
	warnings := h.GetSuspicions().GetWarnings()
	stillWatched := r.GetId() == h.GetBake().GetRolloutId() || r.GetId() == h.GetPromotionWatch().GetRolloutId()
	if err != nil || len(warnings) == 0 || stillWatched {
		return warnings, err
	}
	var latest statev1.Rollout
	if err := rollouts.LoadOptional(tx, rollouts.Key(service), &latest); err != nil || latest.Id != r.GetId() {
		return nil, err
	}
	return warnings, nil
}

type suspicions struct{ *statev1.Suspicions }

// coverUntried lets proxies answer from the fallback, on the routes that have not worked yet.
func (s suspicions) coverUntried(r release, worked []uint32) {
	if r.reads != "" && len(worked) < judge.MaxWorkedRoutes {
		s.Watch.CoversUntried, s.Watch.WorkedRoutes = true, worked
	}
}

// describeWarning returns a text in which only the numbers change, so that it is notified once.
func describeWarning(service string, r release, f judge.Finding) string {
	warning := fmt.Sprintf("%s keeps failing on %s; see dona rollout status %s; it %s for %d of %d requests; users affected: %d",
		f.Subject(), r.Variant, service, classify.Predicate(f.Symptom, f.Code), f.Failed, f.Failed+f.Worked, f.Clients)
	if f.IsShape() {
		warning = fmt.Sprintf("%s has changed: %s; seen in %d responses; users affected: %d",
			f.Subject(), shape.Describe(f.Shapes[0], r.Variant, r.Earlier[0]), f.Failed, f.Clients)
	}
	if f.IsPrivate() {
		warning += "; the proxy's log has the path for this hash"
	}
	if r.needsNewerCaller(f) {
		warning += "; no test can run, because the proxy or SDK is too old; upgrade it to 0.7.0 or later"
	}
	return warning + r.advice(service, f.Difference())
}

// runsTrial reports whether callers up to 0.6.0 can test a finding, by sending a share of all reads to the
// old version.
func (r release) runsTrial(f judge.Finding) bool {
	serverErrors := f.Symptom == classify.Failure && f.HasReads()
	return serverErrors && f.OlderCallers && r.phase != inSteps
}

// lacksTester reports whether none of the callers that have reported a finding can test it.
func (r release) lacksTester(f judge.Finding) bool { return f.OnlyOlderCallers && !r.runsTrial(f) }

// needsNewerCaller excludes gRPC methods and declared routes, which no version of the SDK tests.
func (r release) needsNewerCaller(f judge.Finding) bool {
	isHTTP := strings.Contains(f.Name, " /")
	wouldTest := r.mayAct(f) && !f.TestUntil.IsZero()
	return isHTTP && wouldTest && r.lacksTester(f)
}

// advice is the end of a warning, with the commands that resolve it.
func (r release) advice(service, difference string) string {
	goBack := "dona rollout rollback " + service + " --to " + r.wayBack()
	quoted := "'" + strings.ReplaceAll(difference, "'", `'\''`) + "'"
	return fmt.Sprintf("; to go back, run: %s; to accept it, run: dona rollout accept %s --variant %s --difference %s", goBack, service, r.Variant, quoted)
}

// keep lets a release's earlier variants run until its deadline.
func (s suspicions) keep(r release, now time.Time) {
	if now.Before(r.deadline) {
		s.Kept = rollouts.Union(s.Kept, r.Earlier)
	}
}

// warn adds the warnings about a release, and keeps its earlier variants.
func (s suspicions) warn(service string, r release, findings []judge.Finding, now time.Time) {
	for _, f := range findings[:min(len(findings), maxWarnings)] {
		// Once a rejected variant has stopped, there is no way back to it. So any finding keeps it.
		keeps := f.Level >= judge.Suspected || r.phase == afterRollback
		if keeps {
			s.keep(r, now)
		}
		if f.Level < judge.Suspected {
			continue
		}
		s.Warnings = append(s.Warnings, describeWarning(service, r, f))
		if f.IsPrivate() {
			s.Watch.UnnamedRoutes = append(s.Watch.UnnamedRoutes, classify.RouteHash(f.Name))
		}
	}
	slices.Sort(s.Watch.UnnamedRoutes)
}

// test adds the tests of a release, and a warning that notifies them.
func (s suspicions) test(r release, findings []judge.Finding, wall time.Time) {
	before := len(s.Watch.Tests)
	for _, f := range findings {
		t := f.Test(wall, r.phase != inSteps)
		impossible := !r.mayAct(f) || r.lacksTester(f)
		if t == nil || impossible || len(s.Watch.Tests) == maxTests {
			continue
		}
		t.Variant, t.ReadVariant, t.WriteVariant = r.Variant, r.reads, r.writes
		t.Accepted = r.accepted
		s.Watch.Tests = append(s.Watch.Tests, t)
		if f.Symptom != classify.Failure {
			continue
		}
		t.Statuses = limits.HTTPStatuses(r.Spec.GetFailureStatuses())
		if r.runsTrial(f) {
			s.TrialVariant = r.reads
		}
	}
	// A new order would be a new snapshot.
	slices.SortFunc(s.Watch.Tests[before:], func(a, b *donav1.RouteTest) int {
		return cmp.Or(cmp.Compare(a.Route, b.Route), cmp.Compare(a.Query, b.Query), cmp.Compare(a.Symptom, b.Symptom))
	})
	if len(s.Watch.Tests) == before {
		return
	}
	notice := describeTest(s.Watch.Tests[before])
	if s.TrialVariant == r.reads {
		notice += "; callers up to 0.6.0 send a tenth of all reads there instead"
	}
	s.Warnings = append(s.Warnings, notice)
}

func describeTest(t *donav1.RouteTest) string {
	targets := slices.Compact([]string{t.ReadVariant, cmp.Or(t.WriteVariant, t.ReadVariant)})
	return fmt.Sprintf("a test is running: after a suspected route fails on %s, that user's next attempt goes to %s", t.Variant, strings.Join(targets, " or "))
}

// auditTests records when a service's first test begins, and when its last one ends.
func (m *Manager) auditTests(tx store.Tx, l *lineup, next *donav1.RouteWatch, durability store.Durability) error {
	running := l.Suspicions.GetWatch().GetTests()
	var detail map[string]string
	switch {
	case (len(running) == 0) == (len(next.Tests) == 0):
		return nil
	case durability != store.Hard:
		return rollouts.ErrNeedsDurable
	case len(running) == 0:
		detail = map[string]string{"variant": next.Tests[0].ReadVariant, "percent": "100", "reason": describeTest(next.Tests[0])}
	default:
		detail = map[string]string{"variant": running[0].ReadVariant, "percent": "0", "reason": "the test ended without a proof"}
	}
	return m.Audit.Append(tx, l.service, audit.Entry{Kind: "variant.trial", Actor: m.Actor, Detail: detail})
}
