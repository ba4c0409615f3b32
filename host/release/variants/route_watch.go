package variants

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/judge"
	"github.com/dodona-project/dodona/internal/spec/limits"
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
func (m *Manager) watchRoutes(tx store.Tx, l *lineup, concerns []*statev1.Concern, durability store.Durability) (*statev1.Rollout, error) {
	l.expireBakeRollback(tx.Now())
	bake, bakeErr := m.followBake(tx, l)
	releases, releasesErr := m.releases(tx, l, bake.GetEvidence())
	printed, printedErr := records.LoadAppErrors(tx, l.service)
	outcomes, err := callcounts.LoadOutcomes(tx, l.service)
	if err := cmp.Or(bakeErr, releasesErr, printedErr, err); err != nil {
		return nil, err
	}
	next, wall := suspicions{&statev1.Suspicions{Watch: &donav1.RouteWatch{}}}, m.WallClock()
	next.SharedOutageSinceUnix, next.SharedOutageUnix = l.Suspicions.GetSharedOutageSinceUnix(), l.Suspicions.GetSharedOutageUnix()
	next.add(concerns...)
	var retained []callcounts.Release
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
		next.warn(l.service, r, findings, tx.Now(), wall)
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
		next.Warnings, next.Concerns, next.Kept = h.Suspicions.GetWarnings(), h.Suspicions.GetConcerns(), h.Suspicions.GetKept()
	}
	h.Suspicions = next
}

type suspicions struct{ *statev1.Suspicions }

// coverUntried lets proxies answer from the fallback, on the routes that have not worked yet.
func (s suspicions) coverUntried(r release, worked []uint32) {
	if r.reads != "" && len(worked) < judge.MaxWorkedRoutes {
		s.Watch.CoversUntried, s.Watch.WorkedRoutes = true, worked
	}
}

// keep lets a release's earlier variants run until its deadline.
func (s suspicions) keep(r release, now time.Time) {
	if now.Before(r.deadline) {
		s.Kept = records.Union(s.Kept, r.Earlier)
	}
}

// warn adds the warnings about a release, and keeps its earlier variants.
func (s suspicions) warn(service string, r release, findings []judge.Finding, now, wall time.Time) {
	s.noteSharedOutage(findings, wall)
	var continuing, ended []judge.Finding
	for _, f := range findings {
		// Once a rejected variant has stopped, there is no way back to it. So any finding keeps it.
		keeps := f.Level >= judge.Suspected || r.phase == afterRollback
		if keeps {
			s.keep(r, now)
		}
		switch {
		case f.Level < judge.Suspected:
		case f.Continues(wall):
			continuing = append(continuing, f)
		default:
			ended = append(ended, f)
		}
	}
	suspected := append(continuing, ended...)
	for _, f := range suspected[:min(len(suspected), maxWarnings)] {
		s.add(s.concernAbout(service, r, f, wall))
		if f.IsPrivate() {
			s.Watch.UnnamedRoutes = append(s.Watch.UnnamedRoutes, classify.RouteHash(f.Name))
		}
	}
	slices.Sort(s.Watch.UnnamedRoutes)
}

// testOf returns the test that callers should run now, without its variants, or nil.
func (r release) testOf(f judge.Finding, wall time.Time) *donav1.RouteTest {
	if !r.mayAct(f) || f.NoCallerTests {
		return nil
	}
	return f.Test(wall, r.phase != inSteps)
}

// test adds the tests of a release, and a warning that describes them.
func (s suspicions) test(r release, findings []judge.Finding, wall time.Time) {
	before := len(s.Watch.Tests)
	for _, f := range findings {
		t := r.testOf(f, wall)
		if t == nil || len(s.Watch.Tests) == maxTests {
			continue
		}
		t.Variant, t.ReadVariant, t.WriteVariant = r.Variant, r.reads, r.writes
		t.Accepted = r.accepted
		s.Watch.Tests = append(s.Watch.Tests, t)
		if f.Symptom == classify.Failure {
			t.Statuses = limits.HTTPStatuses(r.Spec.GetFailureStatuses())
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
	s.add(&statev1.Concern{Kind: statev1.Concern_KIND_TEST, Variant: r.Variant, Warning: notice})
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
		return records.ErrNeedsDurable
	case len(running) == 0:
		detail = map[string]string{"variant": next.Tests[0].ReadVariant, "percent": "100", "reason": describeTest(next.Tests[0])}
	default:
		detail = map[string]string{"variant": running[0].ReadVariant, "percent": "0", "reason": "the test ended without a proof"}
	}
	return m.Audit.Append(tx, l.service, audit.Entry{Kind: "variant.trial", Actor: m.Actor, Detail: detail})
}
