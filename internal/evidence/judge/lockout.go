package judge

import (
	"slices"

	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// The successes of many users erase the failures of a few, although those may never succeed, for
// example because of their role or their data. So such users are also evaluated by themselves.

const (
	// lockoutSeconds is how long after its latest failure a client still counts as failing.
	lockoutSeconds = 15 * 60
	// These limit OutcomeLog.regressed and ReleaseOutcomes.failing_on_old.
	maxRegressed    = 32
	maxFailingOnOld = 64
)

// A streak is an established client's failures on a page, since its latest success there.
type streak struct {
	first, last uint32 // in Unix time
	failures    int
}

// lasting reports whether the failures are more than one attempt with its retries.
func (s streak) lasting() bool { return s.last-s.first >= retrySeconds || s.failures > maxRetries }

// streaks returns those that have not expired.
func streaks(entries []entry, failed func(entry) bool) map[use]streak {
	all := map[use]streak{}
	for _, e := range entries {
		s, found := all[e.use()]
		switch {
		case !e.onNew():
		case e.symptom >= classify.Slow:
			delete(all, e.use())
		case failed(e) && e.is(returning):
			if !found {
				s.first = e.second
			}
			all[e.use()] = streak{s.first, e.second, s.failures + 1}
		}
	}
	for key, s := range all {
		if entries[len(entries)-1].second-s.last > lockoutSeconds {
			delete(all, key)
		}
	}
	return all
}

// markSoleWitnesses lets a client prove a fault by itself, as the site's only user can, if more than
// maxRetries of its requests have each failed after one for the same page. A customer's data may break
// the new version for that customer alone. Anybody can pose as many strangers, so those do not count.
func (h history) markSoleWitnesses() {
	inRow := map[use]int{}
	for _, e := range h.entries {
		switch {
		case e.failedWith(h.symptom):
			inRow[e.use()]++
		case e.onNew() && e.worked(h.symptom):
			delete(inRow, e.use())
		}
	}
	repeated := map[uint32]int{}
	for u, failures := range inRow {
		repeated[u.client] += failures - 1
	}
	for i, e := range h.entries {
		if e.failedWith(h.symptom) && repeated[e.person] > maxRetries && !e.is(newcomer) {
			h.entries[i].flags |= returning | onlyUser
		}
	}
}

// unresolved returns the streaks that keep a log open, however many others succeed.
func (l *log) unresolved() map[use]streak { return streaks(l.entries(), entry.failed) }

// noteOldResult remembers the clients that the old version is failing as well.
func (r *Record) noteOldResult(e entry) {
	if !e.is(returning) {
		return
	}
	keys := []uint32{e.person, e.person ^ e.page}
	failing := slices.DeleteFunc(r.stored.FailingOnOld, func(key uint32) bool { return slices.Contains(keys, key) })
	if e.symptom < classify.Slow {
		failing = append(failing[max(0, len(failing)+len(keys)-maxFailingOnOld):], keys...)
	}
	r.stored.FailingOnOld = failing
}

// noteRegression remembers a failing client, unless it is likely to have failed on the old version too. A
// forgotten tab with an expired token has, and the proxy knows that the page worked only for others.
func (r *Record) noteRegression(l *log, o Outcome, e entry) {
	failedOnOld := slices.Contains(r.stored.FailingOnOld, e.person) || slices.Contains(r.stored.FailingOnOld, e.person^e.page)
	hasHistory := r.stored.GetSettings().GetRehearse() || o.Sample.GetWorksOnStable()
	onlyForOthers := hasHistory && !o.Sample.GetWorkedForClient()
	usualRefusal := isRefusal(e.symptom) && r.usual.of(o.page()).count(e.symptom) > 0
	l.Regressed = slices.DeleteFunc(l.Regressed, func(client uint32) bool { return client == e.person })
	if failedOnOld || onlyForOthers && usualRefusal {
		return
	}
	l.Regressed = append(l.Regressed[max(0, len(l.Regressed)+1-maxRegressed):], e.person)
}

// lockedOut returns the outcomes of the clients that keep failing, and all outcomes since the first of
// those. Both are empty if the old version's usual rate explains the failures.
func (h history) lockedOut(usualRate float64, regressed []uint32) (theirs, everyones history) {
	all := streaks(h.entries, func(e entry) bool { return e.symptom == h.symptom && slices.Contains(regressed, e.person) })
	isTheirs := func(e entry) bool {
		s := all[e.use()]
		return s.lasting() && e.second >= s.first
	}
	for i, e := range h.entries {
		if !isTheirs(e) {
			continue
		}
		everyones = h.from(i)
		// Choosing the clients that fail favors the old version, so all of its failures count.
		theirs = everyones.where(func(e entry) bool { return isTheirs(e) || h.oldFailed(e) })
		n := everyones.counts()
		excess := float64(n.Failed) - usualRate*float64(n.Failed+n.Worked)
		if 2*excess >= float64(theirs.counts().Failed) {
			return theirs, everyones
		}
		break
	}
	return history{}, history{}
}
