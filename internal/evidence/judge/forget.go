package judge

import (
	"slices"

	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// recoveredRoutes must work again for an outage to count as over.
const recoveredRoutes = 2

// forgetEndedOutage is called after a success in the service's log. If that has ended a suspicion
// against the whole service, its failures no longer count against the single routes. A rarely used
// one would otherwise keep its warning long after the outage.
func (r *Record) forgetEndedOutage(service *log) {
	for _, latest := range service.Latest {
		s, entries := classify.ParseSymptom(latest.Symptom), service.entries()
		scale := r.scaleOf(scope{}, s)
		wasSuspected := latest.SuspectedSince != 0
		run := history{s, entries}.latestRun(scale)
		switch {
		case run.peak >= scale.limit && !wasSuspected && run.start == 0:
			latest.SuspectedSince = 1 // it may have begun before the log's oldest entry
		case run.peak >= scale.limit && !wasSuspected:
			latest.SuspectedSince = entries[run.start].second
		case run.peak == 0 && wasSuspected:
			r.forgetOutage(s, latest.SuspectedSince)
			latest.SuspectedSince = 0
		}
	}
}

func (r *Record) forgetOutage(s classify.Symptom, since uint32) {
	during := func(e entry) bool { return !e.is(onOld) && e.symptom == s && e.second >= since }
	recovered := map[uint32]bool{}
	for _, l := range r.logs {
		onNew := history{s, l.entries()}.where(entry.onNew)
		wasAffected := l.Route != 0 && len(onNew.where(during).entries) > 1
		if wasAffected && onNew.entries[len(onNew.entries)-1].worked(s) {
			recovered[l.Route] = true
		}
	}
	if len(recovered) < recoveredRoutes {
		return
	}
	for _, l := range r.logs {
		if l.Route != 0 && l.ShapeId == 0 {
			l.decoded = slices.DeleteFunc(l.entries(), during)
		}
	}
	r.logs = slices.DeleteFunc(r.logs, (*log).settled)
}

// Accept replaces the list of deliberate differences, and forgets the failures that it covers. It
// reports whether the list has changed.
func (r *Record) Accept(differences []string) bool {
	if slices.Equal(differences, r.stored.Accepted) {
		return false
	}
	r.stored.Accepted = differences
	covered := map[entry]bool{}
	for _, l := range r.logs {
		for _, latest := range l.Latest {
			if !newFinding(l, latest).isAccepted(differences) {
				continue
			}
			for _, e := range l.entries() {
				covered[entry{page: e.page, symptom: classify.ParseSymptom(latest.Symptom)}] = true
			}
		}
	}
	for _, l := range r.logs {
		l.decoded = slices.DeleteFunc(l.entries(), func(e entry) bool { return covered[entry{page: e.page, symptom: e.symptom}] })
	}
	r.logs = slices.DeleteFunc(r.logs, (*log).settled)
	return true
}
