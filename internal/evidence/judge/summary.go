package judge

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	recentTime = time.Minute
	// The next failure is overdue after overdueGaps times the longest gap between two.
	overdueGaps = 3
	// A shorter time without failures shows nothing, because callers report at different times.
	minLullSeconds = 5
	// A scope is in regular use on the old version after regularUses there, and for regularTime after the latest.
	regularUses = 3
	regularTime = 5 * time.Minute
)

// overdue returns the time until which another failure is expected.
func (h history) overdue() time.Time {
	var failed, gap uint32
	for _, e := range h.entries {
		if e.failedWith(h.symptom) {
			gap = max(gap, e.second-cmp.Or(failed, e.second))
			failed = e.second
		}
	}
	return time.Unix(int64(failed)+overdueGaps*int64(gap), 0)
}

func (h history) latestFailure() time.Time {
	for _, e := range slices.Backward(h.entries) {
		if e.failedWith(h.symptom) {
			return time.Unix(int64(e.second), 0)
		}
	}
	return time.Time{}
}

// endsWithSuccess reports whether the new version has worked since its latest failure.
func (h history) endsWithSuccess() bool {
	for _, e := range slices.Backward(h.entries) {
		switch {
		case e.failedWith(h.symptom):
			return false
		case e.onNew() && e.worked(h.symptom):
			return true
		}
	}
	return false
}

// endedOnOld reports whether the old version has worked often enough to clear a suspicion, since the latest
// failure on either version and until another one was overdue. That shows the end of a shared fault
// while the new version gets few requests or none.
func (h history) endedOnOld() bool {
	var failed, gap, worked uint32
	var successes float64
	for _, e := range h.entries {
		switch {
		case e.symptom == h.symptom:
			gap = max(gap, e.second-cmp.Or(failed, e.second))
			failed = e.second
			successes = 0
		case e.is(onOld) && e.worked(h.symptom):
			worked = e.second
			successes += float64(e.count)
		}
	}
	cleared := math.Pow(1-brokenShare, successes) < clearingChance
	return cleared && worked >= failed+max(overdueGaps*gap, minLullSeconds)
}

// usedOnOldUntil is zero unless the scope is in regular use on the old version.
func (h history) usedOnOldUntil() time.Time {
	onOld := h.where(func(e entry) bool { return e.is(onOld) })
	ordinary := onOld.where(func(e entry) bool { return !e.is(fromTest) })
	if ordinary.counts().OldWorked < regularUses {
		return time.Time{}
	}
	return time.Unix(int64(onOld.entries[len(onOld.entries)-1].second), 0).Add(regularTime)
}

// suspectedRoute describes a finding for the compare gate.
func (f Finding) suspectedRoute(canary, stable string, now time.Time) *donav1.SuspectedRoute {
	recent, expected := now.Sub(f.Latest) < recentTime, now.Before(f.overdue)
	// A scope that has never worked may also lack failures because all of its users are on the old version.
	untried := f.NeverWorked && now.Before(f.usedOnOldUntil)
	continues := recent || expected && now.Sub(f.Latest) < lockoutSeconds*time.Second
	oldFailsToo := now.Before(f.testFrom) || f.failsOnOld
	corroborated := f.Level >= Corroborated && !oldFailsToo
	testable := f.retriesFail && !f.NoCallerTests && now.Sub(f.witnessFailed) < recentTime
	return &donav1.SuspectedRoute{
		Route: f.Name, Symptom: f.symptomName(), Shapes: f.Shapes, Detail: f.Describe(canary, stable), Clients: uint32(f.Clients),
		Corroborated: corroborated, Proven: f.Level == Proven, Recent: recent, OlderCallers: f.SomeCallerCannotTest,
		Recurring:     f.OldFailed <= f.OldWorked && (expected || untried),
		Testable:      corroborated && testable,
		WorksOnStable: corroborated && continues && f.worksOnOld,
	}
}

// RefusesOneClient is Finding.IsOneClientsRefusal for a route of a comparison.
func RefusesOneClient(route *donav1.SuspectedRoute) bool {
	return !route.GetCorroborated() && route.GetClients() == 1 && isRefusal(classify.ParseSymptom(route.GetSymptom()))
}

// Summarize adds the routes that are suspected, have only failed or are untested to a rollout's comparison.
func (r *Record) Summarize(c *donav1.Comparison, canary, stable string, now time.Time) {
	for _, f := range r.Evaluate(Question{Ignored: c.Accepted}) {
		onlyFailed := f.NeverWorked && (f.Failed > 1 || !isRefusal(f.Symptom)) // worth a wait, even before a warning
		if f.Level < Suspected && !onlyFailed || f.Redundant {
			continue
		}
		sharedAndOver := f.endedOnOld && f.Recovered && f.overall.OldFailed >= f.overall.Failed
		if sharedAndOver && f.Level < Proven {
			continue
		}
		c.SuspectedRoutes = append(c.SuspectedRoutes, f.suspectedRoute(canary, stable, now))
	}
	for _, l := range r.logs {
		l.nameIn(c)
		for _, latest := range l.Latest {
			if f := r.onlyFailed(l, latest); f != nil && !slices.Contains(c.Accepted, f.Symptom) {
				c.FailedRoutes = append(c.FailedRoutes, f)
			}
		}
	}
	c.FailedRoutes = c.FailedRoutes[:min(len(c.FailedRoutes), 2*maxLogs)]
	c.UntestedRoutes = r.untestedRoutes()
}

// nameIn replaces the hash of a route in a comparison, if the log may store its name. A rollback for a
// rate then names the route as its warning did.
func (l *log) nameIn(c *donav1.Comparison) {
	for _, route := range c.Routes {
		if l.Public && route.Route == classify.PrivateRoute(classify.Method(l.Name), l.Route) {
			route.Route = l.Name
		}
	}
}

// untestedRoutes counts the routes that have worked on the old version, and had no request on the new one.
func (r *Record) untestedRoutes() uint32 {
	untested := map[uint32]bool{}
	for i := range r.usual.len() {
		usual := r.usual.at(i)
		if usual.has(flagRoute) && usual.served() > 0 && !r.own.tried(scope{route: usual.key()}) {
			untested[min(usual.key(), ^usual.key())] = true // the same for its anonymous reads
		}
	}
	return uint32(len(untested))
}

// onlyFailed describes a route or page that has worked on the old version, and never on the new one.
// It returns nil for any other.
func (r *Record) onlyFailed(l *log, latest *statev1.LatestFailure) *donav1.FailedRoute {
	s := classify.ParseSymptom(latest.Symptom)
	usual, own := r.usual.of(l.scope()), r.own.of(l.scope())
	h := history{s, l.entries()}
	first := slices.IndexFunc(h.entries, func(e entry) bool { return e.failedWith(s) })
	switch {
	case l.Route == 0, l.ShapeId != 0, s > classify.Redirect, first < 0:
		return nil
	case own.served() > 0, !usual.didBetter(s), h.counts().Worked > 0:
		return nil
	}
	whileCold := func(e entry) bool {
		return e.is(inconclusive) && int64(e.second) < r.stored.FirstUnix+int64(coldTime.Seconds())
	}
	f := newFinding(l, latest)
	route := &donav1.FailedRoute{
		Route: f.Name, Symptom: f.Symptom.String(), Code: f.Code, Redirect: f.redirect, Failures: uint32(own.count(s)),
		StableSuccesses: uint32(usual.served()), StableFailures: uint32(usual.count(s)),
		Interleaved: h.experiment().alternations > 0, StableFailing: h.oldFailsToo() != 0,
		FirstUnixMs: 1000 * int64(h.entries[first].second), LastUnixMs: f.Latest.UnixMilli(),
		ColdFailures: uint32(h.where(whileCold).counts().Failed),
	}
	h.countClients(route)
	return route
}

// countClients applies the limits that FailedRoute documents.
func (h history) countClients(route *donav1.FailedRoute) {
	const maxClients, failuresPerSuccess = 8, 3
	byClient, knewOld := map[uint32]Counts{}, map[uint32]bool{}
	for _, e := range h.entries {
		if e.isRepetition() {
			continue
		}
		n := byClient[e.person]
		n.add(h, e)
		byClient[e.person] = n
		knewOld[e.person] = knewOld[e.person] || e.is(returning)
	}
	for client, n := range byClient {
		switch {
		case n.Failed == 0:
			continue
		case n.OldFailed > n.OldWorked:
			route.SharedFailures += uint32(n.Failed)
			continue
		case n.OldWorked > 0, knewOld[client]:
			route.RegressedClients = min(route.RegressedClients+1, maxClients)
			route.RegressedFailures += uint32(min(n.Failed, failuresPerSuccess*max(1, n.OldWorked)))
		}
		route.Clients = min(route.Clients+1, maxClients)
	}
}
