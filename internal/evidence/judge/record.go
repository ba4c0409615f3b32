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
	maxLogs      = 32
	maxNewcomers = 256
	// MaxWorkedRoutes limits ReleaseOutcomes.worked_routes. A full list is incomplete.
	MaxWorkedRoutes = 128

	// For coldTime after its first request, a version may be slow or not ready.
	coldTime = time.Minute
	// noticeable is the lowest median that a slow response is measured against. A busy machine
	// could otherwise make a fast page look slow.
	noticeable = 100 * time.Millisecond

	// A route is named once this many clients have used it.
	namingClients              = 5
	namingClientsWithRehearsal = 2
)

// Record has the recent outcomes of a new version, and those of the versions before it. Its size is
// bounded, however many clients and paths there are.
type Record struct {
	stored     *statev1.ReleaseOutcomes
	usual, own *table // of the old version and of the new one
	logs       []*log
}

// Open reads a stored record. Changes are complete in that message only after Flush.
func Open(stored *statev1.ReleaseOutcomes) *Record {
	r := &Record{stored: stored, usual: (*table)(&stored.Usual), own: (*table)(&stored.Own)}
	for _, l := range stored.Logs {
		r.logs = append(r.logs, &log{OutcomeLog: l})
	}
	return r
}

// Flush updates the stored message.
func (r *Record) Flush() {
	r.stored.Logs = nil
	for _, l := range r.logs {
		r.stored.Logs = append(r.stored.Logs, l.encode())
	}
}

// Learn adds an outcome to what is usual for a service, while no version is being evaluated.
func Learn(usual *[]byte, o Outcome) {
	if t := (*table)(usual); !o.meaningless(t.of(o.page())) {
		o.Symptom = symptomOf(o, t.of(o.page()))
		t.addUsual(o)
	}
}

// NextUsual returns what is usual for the release after this one. A page that has symptoms on the
// new version keeps the old one's counts, so that a fault does not become usual.
func (r *Record) NextUsual() []byte {
	next := slices.Clone(*r.usual)
	for i := range r.own.len() {
		own := r.own.at(i)
		hasLog := slices.ContainsFunc(r.logs, func(l *log) bool { return l.scope().key() == own.key() })
		if next.find(own.key()) != nil && (hasLog || own.total() < minTimed) {
			continue
		}
		row := next.touch(own.key(), own.rank())
		row[colFlags] |= own[colFlags]
		copy(row[colLatency:], own[colLatency:])
	}
	return next
}

// symptomOf returns the symptom under which an outcome is counted.
func symptomOf(o Outcome, usual row) classify.Symptom {
	median := usual.median()
	timed := median > 0 && !o.Distant
	switch {
	case o.submitsForm():
		return classify.None
	case o.Symptom == classify.Redirect && o.Sample.GetRedirect() == classify.ToLocalhost:
		return classify.RedirectLoop // both lead nowhere, also on a page that is meant to redirect
	case o.Symptom == classify.None && timed && classify.IsSlow(o.Latency, max(median, noticeable)):
		return classify.Slow
	}
	return o.Symptom
}

// Note is what the record knows about an outcome, for the comparison of rates.
type Note struct {
	Moved    bool // it is a redirect to a page that works
	Vacated  bool // and the new version never serves that route at its own address
	Repeated bool // its client has failed alike on the route, and at most one other client has
}

// Add records an outcome.
func (r *Record) Add(o Outcome) (note Note) {
	if o.meaningless(r.usual.of(o.page())) || o.Old && o.Sample.GetRepetition() {
		return note
	}
	if !o.Old && r.stored.FirstUnix == 0 {
		r.stored.FirstUnix = o.Received.Unix()
	}
	if !o.Sample.GetRepetition() {
		r.addShapes(o)
	}
	note.Moved = r.excusesRedirect(o)
	note.Vacated = note.Moved && !o.Old && !r.own.serves(o.page().wholeRoute())
	reported, page := o.Symptom, o.page()
	o.Symptom = symptomOf(o, r.usual.of(page))
	if !o.Sample.GetRepetition() {
		r.count(o)
	}
	accepted := classify.CoversSample(r.stored.Accepted, min(reported, classify.Slow), o.Sample)
	warmingUp := o.Symptom == classify.Slow && r.isCold(o)
	usual := r.usual.of(page).usually(o)
	expected := note.Moved || warmingUp || usual
	if accepted || expected {
		o.Symptom = classify.None
	}
	e := r.entryOf(o)
	if o.rejectsScanner() && !e.is(fromTest) {
		return note
	}
	if o.Old && !e.is(fromTest) {
		r.noteOldResult(e)
	}
	if l := r.logOf(page.wholeRoute()); l != nil && e.failed() {
		note.Repeated = o.Symptom != classify.Slow && l.repeats(e)
	}
	r.addToLog(page.wholeRoute(), o, e)
	if r.own.of(page.wholeRoute()).has(flagHasQueries) {
		r.addToLog(page, o, e)
	}
	if !isRefusal(reported) || e.is(fromTest) || r.usual.of(page).didBetter(reported) {
		r.addToLog(scope{}, o, e)
	}
	return note
}

func (r *Record) isCold(o Outcome) bool {
	return o.Received.Sub(time.Unix(r.stored.FirstUnix, 0)) < coldTime
}

// count adds an outcome to its version's table. A test has only requests that tend to fail, so it
// does not show what is usual.
func (r *Record) count(o Outcome) {
	if o.Old {
		if !o.Sample.GetTest() {
			r.usual.addUsual(o)
		}
		return
	}
	r.own.add(o)
	if o.WorkedBefore && o.Symptom < classify.Redirect {
		r.usual.update(o, func(usual row) { usual[colFlags] |= flagWorkedBefore })
	}
	isPage := !o.IsWrite() && !classify.IsStatic(o.Sample.GetRoute())
	if isPage && o.Symptom >= classify.Empty {
		r.stored.WorkedRoutes = addToSet(r.stored.WorkedRoutes, o.page().route, MaxWorkedRoutes)
	}
}

func addToSet(set []uint32, member uint32, limit int) []uint32 {
	if len(set) >= limit || slices.Contains(set, member) {
		return set
	}
	return append(set, member)
}

func (r *Record) entryOf(o Outcome) entry {
	began := o.Ended.Add(-o.Latency.Truncate(time.Second))
	e := entry{second: uint32(began.Unix()), person: o.person(), network: o.Sample.GetNetwork(), page: o.page().key(), count: 1, symptom: o.Symptom}
	set := func(flag uint8, condition bool) {
		if condition {
			e.flags |= flag
		}
	}
	notReady := o.Symptom == classify.Failure && r.isCold(o) && !isApplicationError(o.Code)
	set(onOld, o.Old)
	set(fromTest, o.Old && o.Sample.GetTest() || o.Sample.GetRepetition())
	uncounted := o.Sample.GetUncounted() && o.Code != classify.Abandoned
	mayBeOldTab := uncounted && e.onNew() || r.mayLackFeature(o)
	set(inconclusive, !o.Old && (notReady || mayBeOldTab))
	set(inconclusive, !o.Old && o.Uncompared)
	set(cannotTest, o.Sample.GetStanding() == donav1.ClientStanding_CLIENT_STANDING_UNSPECIFIED)
	if e.person == 0 {
		r.stored.CallsWithoutUnit++
		e.person = max(1, r.stored.CallsWithoutUnit)
		e.flags |= withoutUnit
	} else {
		e.flags |= r.standingOf(o, e)
	}
	set(copied, o.Old && o.Sample.GetTest() && uncounted)
	return e
}

// mayLackFeature reports whether a restored version refuses something that only the rejected one offered:
// a request from one of its open pages, or for a page that the restored version has never served.
func (r *Record) mayLackFeature(o Outcome) bool {
	if !r.stored.Restored || !isRefusal(o.Symptom) {
		return false
	}
	before := table(r.stored.Before).of(o.page())
	hasServed := before.served() > 0 || r.own.of(o.page()).served() > 0
	return !o.Sample.GetOwnPage() || !hasServed
}

// standingOf returns the flags that describe an outcome's client.
func (r *Record) standingOf(o Outcome, e entry) uint8 {
	stored, visitor, standing := r.stored, o.Sample.GetVisitor(), o.Sample.GetStanding()
	// Once the old version has served a new visitor, its cookie looks like that of a returning one.
	wasNew := e.failed() && slices.Contains(stored.Newcomers, visitor)
	isNew := standing == donav1.ClientStanding_CLIENT_STANDING_NEW
	unfamiliar := o.Sample.GetSource() != 0 || isNew && e.failed()
	if visitor != 0 && unfamiliar && !wasNew {
		stored.Newcomers = append(stored.Newcomers[max(0, len(stored.Newcomers)+1-maxNewcomers):], visitor)
	}
	switch {
	case e.is(cannotTest):
		return r.guessStanding(o, e)
	case standing == donav1.ClientStanding_CLIENT_STANDING_ONLY:
		return returning | onlyUser
	case isNew, wasNew:
		return newcomer
	case standing == donav1.ClientStanding_CLIENT_STANDING_RETURNING:
		return returning
	}
	return 0
}

// guessStanding is for the callers that report no standing: gRPC clients, and those of the SDK's Pick.
func (r *Record) guessStanding(o Outcome, e entry) uint8 {
	stored := r.stored
	if o.Old {
		stored.OldClients = addToSet(stored.OldClients, e.person, 2)
	}
	switch {
	case slices.Equal(stored.OldClients, []uint32{e.person}):
		return returning | onlyUser
	case o.Sample.GetWorkedForClient():
		return returning
	}
	return 0
}

func (r *Record) logOf(s scope) *log {
	for _, l := range r.logs {
		if l.scope() == s {
			return l
		}
	}
	return nil
}

func (r *Record) addToLog(s scope, o Outcome, e entry) {
	l := r.logOf(s)
	if l == nil && e.failed() {
		l = r.openLog(s)
	}
	if l == nil || !l.admits(e, o.Ended.Unix()) {
		return
	}
	required := namingClients
	if r.stored.GetSettings().GetRehearse() {
		required = namingClientsWithRehearsal
	}
	l.noteUser(o, e.person, required)
	l.add(e)
	if s == (scope{}) && e.onNew() && !e.failed() {
		r.forgetEndedOutage(l)
	}
	if e.failed() {
		l.noteFailure(o)
		r.noteRegression(l, o, e)
	} else if l.settled() {
		r.closeLog(l)
	}
}

// openLog replaces the least important log if there are too many.
func (r *Record) openLog(s scope) *log {
	if len(r.logs) >= maxLogs {
		r.closeLog(slices.MinFunc(r.logs, func(a, b *log) int { return cmp.Compare(r.importance(a), r.importance(b)) }))
	}
	l := &log{OutcomeLog: &statev1.OutcomeLog{Route: s.route, Query: s.query, Anonymous: s.anonymous, ShapeId: s.shape}}
	r.logs = append(r.logs, l)
	return l
}

// importance is the Unix time of a log's latest failure. It is higher for each failure since the latest
// success, and far higher for a scope that has worked on the old version.
func (r *Record) importance(l *log) int64 {
	const perFailure, maxFailures = 600, 6
	if l.Route == 0 || len(l.Latest) == 0 {
		return math.MaxInt64
	}
	var failures int64
	for _, e := range l.entries() {
		if e.failed() {
			failures++
		} else if e.onNew() {
			failures = 0
		}
	}
	importance := l.Latest[len(l.Latest)-1].ReceivedUnix + perFailure*min(failures, maxFailures)
	if l.ShapeId != 0 || r.usual.of(l.scope()).didBetter(classify.Failure) {
		importance += int64(keepTime.Seconds())
	}
	return importance
}

func (r *Record) closeLog(l *log) {
	r.logs = slices.DeleteFunc(r.logs, func(other *log) bool { return other == l })
}
