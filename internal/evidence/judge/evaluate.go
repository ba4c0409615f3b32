package judge

import (
	"cmp"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	// A test lasts for one to two testPeriods after the latest failure. It pauses for one after the
	// old version has failed too.
	testPeriod = 5 * time.Minute
	// A part of a scope explains it if the part has this share of its failures.
	explainedShare = 0.7
)

// Question has what an evaluation must know apart from the outcomes.
type Question struct {
	Promoted bool
	Ignored  []string // symptoms that an explicit limit decides
	// SameClientsSince is when the hashes of the clients last changed. Earlier outcomes prove nothing,
	// because one client could count twice.
	SameClientsSince time.Time
}

// Evaluate returns what looks worse on the new version, the strongest evidence first.
func (r *Record) Evaluate(q Question) (findings []Finding) {
	for _, l := range r.logs {
		for _, latest := range l.Latest {
			f := r.examine(l, latest, q)
			own := r.own.of(f.at)
			f.Sampled = !f.IsShape() && own.count(classify.ParseSymptom(latest.Symptom))<<own.get(colHalved) > f.Failed
			findings = append(findings, f)
		}
	}
	slices.SortStableFunc(findings, func(a, b Finding) int {
		return cmp.Or(cmp.Compare(b.Level, a.Level), cmp.Compare(b.Failed, a.Failed))
	})
	locate(findings)
	noteRoutes(findings)
	mergeShapes(findings)
	return slices.DeleteFunc(findings, func(f Finding) bool { return f.Level == 0 })
}

// An examination has what is known about a scope and symptom, apart from its log.
type examination struct {
	blank       Finding
	scale       scale
	workedOnOld bool
	since       int64 // see Question.SameClientsSince
}

func (r *Record) examine(l *log, latest *statev1.LatestFailure, q Question) Finding {
	at, s := l.scope(), classify.ParseSymptom(latest.Symptom)
	x := examination{blank: newFinding(l, latest), scale: r.scaleOf(at, s), workedOnOld: r.usual.of(at).didBetter(s), since: q.SameClientsSince.Unix()}
	x.blank.NeverWorked = r.own.of(at).served() == 0
	x.blank.usualLatency = r.usual.of(at).median()
	ignored := slices.Contains(q.Ignored, latest.Symptom)
	if at.shape != 0 {
		x.scale = l.shapeScale()
		x.workedOnOld, x.blank.NeverWorked = true, true // or the caller would have refuted it
		ignored = false
	}
	if x.scale.usual > maxUsualRate || ignored {
		return x.blank
	}
	h := historyOf(l, s, q.Promoted)
	f := x.of(h, Proven)
	if f.Level == Proven || at.shape != 0 {
		return f
	}
	highest := Proven
	if isRefusal(s) { // a few users may have lost their access on purpose
		highest = Suspected
	}
	theirs, everyones := h.lockedOut(r.usual.of(at).rate(s), l.Regressed)
	if lockout := x.of(theirs, highest); lockout.Level > f.Level {
		n := everyones.counts()
		lockout.Failed, lockout.Worked, lockout.byPage = n.Failed, n.Worked, everyones.failuresByPage()
		lockout.Other = n.Other
		return lockout
	}
	return f
}

// of evaluates a history, up to a level.
func (x examination) of(h history, highest Level) Finding {
	f, s, scale := x.blank, h.symptom, x.scale
	run := h.latestRun(scale)
	if run.peak == 0 {
		return f
	}
	all := h.from(run.start)
	current := all.controlled()
	f.Counts, f.Clients = current.counts(), current.failingClients(x.since)
	f.byPage, f.overall, f.WorkedBefore = current.failuresByPage(), all.counts(), x.workedOnOld
	f.Began, f.Recovered = time.Unix(int64(all.entries[0].second), 0), all.endsWithSuccess()
	f.anyReturning = current.anyFailure(returning)
	f.SomeCallerCannotTest = current.anyFailure(cannotTest)
	f.NoCallerTests = !slices.ContainsFunc(current.entries, func(e entry) bool { return e.failedWith(s) && !e.is(cannotTest) })
	f.overdue, f.usedOnOldUntil = all.overdue(), all.usedOnOldUntil()
	f.endedOnOld = all.endedOnOld()

	witnesses := h.witnesses(current.worstClient(), x.since).controlled()
	theirRun := witnesses.latestRun(scale)
	several := theirRun.peak > scale.failure() // which takes two failures
	if !several && isRefusal(s) {
		scale.limit += cautionScore
	}
	userKeepsFailing := s == classify.Failure && run.peak >= scale.limit && current.anyFailure(returning)
	breaksNewPage := userKeepsFailing || several && current.mayBreakNewPage()
	switch {
	case !x.workedOnOld && !breaksNewPage:
	case !several && current.isClientsOwnFault():
	case run.peak < scale.limit:
		f.Level = Unsettled
	case !several, !x.workedOnOld && s != classify.Failure:
		f.Level = Suspected
	default:
		f.Level = min(Corroborated, highest)
	}
	// An old version without load is faster, so its responses cannot prove that a page is slow.
	if f.Level != Corroborated || s == classify.Slow {
		return f
	}
	testified := witnesses.from(theirRun.start)
	f.compareWithOld(current, testified)
	oldFailed := testified.oldFailsToo()
	f.testFrom = time.Unix(oldFailed, 0).Add(testPeriod)
	repeatable := f.HasReads() && !classify.IsStatic(f.Name)
	mayRepeat := repeatable && current.awaitsRepetitions()
	if f.retriesFail || mayRepeat {
		f.TestUntil = f.Latest.Truncate(testPeriod).Add(2 * testPeriod)
	}
	immediate := f.NeverWorked && (s != classify.Failure || isApplicationError(f.Code))
	// One client's retries may fail for a reason of its own, such as a rate limit, while the others' work.
	retriers := h.witnesses(current.worstRetrier(), x.since).controlled()
	retriesCount := testified.retriesDiffer() && retriers.from(retriers.latestRun(scale).start).retriesDiffer()
	if oldFailed == 0 && witnesses.proves(theirRun.start, immediate, retriesCount) {
		f.Level = Proven
	}
	return f
}

// compareWithOld notes what is known about the old version, short of a proof.
func (f *Finding) compareWithOld(controlled, witnesses history) {
	f.retriesFail = retriesFail(controlled, witnesses)
	f.witnessFailed = witnesses.latestFailure()
	if !controlled.retriesDiffer() {
		controlled = controlled.withoutRepairs()
	}
	alike := controlled.counts()
	f.failsOnOld = f.overall.oldFailsAsOften()
	f.worksOnOld = alike.OldWorked >= regularUses && alike.oldIsMuchBetter() && !f.failsOnOld
}

// mayBreakNewPage reports whether the failures matter on a page that is not known to have worked:
// they are server errors, or the site's users follow a link that leads nowhere.
func (h history) mayBreakNewPage() bool {
	return h.symptom == classify.Failure || h.symptom == classify.NotFound && h.anyFailure(returning)
}

// isClientsOwnFault explains the failures of a single client: it fails on the old version too, or it is
// a stranger whom the site refuses or throttles.
func (h history) isClientsOwnFault() bool {
	n := h.counts()
	stranger := h.anyFailure(newcomer) && !h.anyFailure(returning)
	turnedAway := isRefusal(h.symptom) || n.Worked > 0
	return stranger && turnedAway || n.OldFailed > n.OldWorked
}

// locate marks the findings that another one describes better. A fault is reported for the
// narrowest scope that has most of its failures, and at the highest level that it has reached. If that
// scope is no finding, such as a page that a stranger has made up, the wider one is none either.
func locate(findings []Finding) {
	for i := range findings {
		whole := &findings[i]
		for j := range findings {
			part := &findings[j]
			excuses := part.Level == 0 && whole.Level < Corroborated
			if part.Level < min(whole.Level, Corroborated) && !excuses || !part.explains(whole) {
				continue
			}
			whole.Redundant = true
			if whole.Level > part.Level && !excuses {
				part.Level, part.Counts = whole.Level, whole.Counts
			}
		}
	}
	for i, part := range findings {
		findings[i].Redundant = part.Redundant || slices.ContainsFunc(findings, func(whole Finding) bool {
			return !whole.Redundant && whole.covers(part) && whole.Level >= part.Level
		})
	}
	slices.SortStableFunc(findings, func(a, b Finding) int { return cmp.Compare(b.Level, a.Level) })
}

// noteRoutes lists the routes that a finding about the whole service consists of.
func noteRoutes(findings []Finding) {
	for i := range findings {
		whole := &findings[i]
		if whole.at != (scope{}) {
			continue
		}
		for _, part := range findings {
			isRoute := part.at == part.at.wholeRoute()
			if isRoute && whole.covers(part) && part.Failed > 0 {
				whole.Routes = append(whole.Routes, RouteFailures{part.Name, part.Failed})
			}
		}
		slices.SortStableFunc(whole.Routes, func(a, b RouteFailures) int { return cmp.Compare(b.Failed, a.Failed) })
	}
}

// explains reports whether a finding has most of the failures of a wider one.
func (f Finding) explains(whole *Finding) bool {
	if !whole.covers(f) {
		return false
	}
	explained := 0
	for page := range f.byPage {
		explained += whole.byPage[page]
	}
	return float64(explained) >= explainedShare*float64(whole.Failed)
}

func (h history) failuresByPage() map[uint32]int {
	byPage := map[uint32]int{}
	for _, e := range h.entries {
		if e.failedWith(h.symptom) {
			byPage[e.page]++
		}
	}
	return byPage
}
