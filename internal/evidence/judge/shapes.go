package judge

import (
	"slices"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/shape"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// With the inspect setting, callers report changes of shape. Each change is a scope of its own, which
// has only the responses that show something about it. The ordinary rules evaluate its log.

// maxListedChanges limits the changes that a log lists beside its own.
const maxListedChanges = 16

// standIn returns the symptom whose rules apply to a change. A form that is shown again is a refusal.
// Any other change is lost content.
func standIn(c *donav1.ShapeChange) classify.Symptom {
	if shape.RejectsForm(c) {
		return classify.ClientError
	}
	return classify.Empty
}

func (o Outcome) scopeOf(seen *donav1.ShapeObservation) scope {
	s := scope{route: o.page().route, shape: max(1, seen.GetId())}
	if !seen.GetWholeRoute() {
		s.query = classify.SampleQuery(o.Sample)
	}
	return s
}

// addShapes records an outcome's observations. One change is enough for a verdict, so those that come
// together share a log, until the first is accepted or refuted.
func (r *Record) addShapes(o Outcome) {
	var changed []*donav1.ShapeObservation
	observed := o.Sample.GetShapes()
	for _, seen := range observed[:min(len(observed), shape.MaxChanges)] {
		l := r.logOf(o.scopeOf(seen))
		switch {
		case !o.Old && r.isUnexpected(o, seen):
			changed = append(changed, seen)
		case l == nil:
		case seen.GetResult() == donav1.ShapeObservation_RESULT_REFUTED:
			r.closeLog(l)
		case o.Old:
			r.addObservation(l, o, seen)
		}
	}
	if len(changed) == 0 {
		return
	}
	hasLog := func(seen *donav1.ShapeObservation) bool { return r.logOf(o.scopeOf(seen)) != nil }
	if !slices.ContainsFunc(changed, hasLog) {
		r.openLog(o.scopeOf(changed[0]))
	}
	for _, seen := range changed {
		if l := r.logOf(o.scopeOf(seen)); l != nil {
			l.listChanges(seen, changed)
			r.addObservation(l, o, seen)
		}
	}
}

func (r *Record) isUnexpected(o Outcome, seen *donav1.ShapeObservation) bool {
	accepted := func(query uint32) bool {
		return shape.IsAccepted(r.stored.Accepted, seen.GetChange(), classify.ExactPage(o.Sample.GetRoute(), query))
	}
	isChange := seen.GetResult() == donav1.ShapeObservation_RESULT_CHANGED && shape.IsValid(seen.GetChange())
	return isChange && !accepted(o.Sample.GetQuery()) && !accepted(classify.SampleQuery(o.Sample))
}

func (l *log) listChanges(own *donav1.ShapeObservation, all []*donav1.ShapeObservation) {
	l.Shapes = []*donav1.ShapeChange{own.Change}
	for _, other := range all {
		isListed := slices.ContainsFunc(l.Shapes, func(c *donav1.ShapeChange) bool { return c.Field == other.Change.Field })
		if !isListed && len(l.Shapes) <= maxListedChanges {
			l.Shapes = append(l.Shapes, other.Change)
		}
	}
}

func (r *Record) addObservation(l *log, o Outcome, seen *donav1.ShapeObservation) {
	if rate := seen.GetUsualRate(); rate > 0 {
		l.UsualRate = min(rate, 1)
	}
	o.Symptom = classify.None
	if seen.GetResult() != donav1.ShapeObservation_RESULT_AS_BEFORE {
		o.Symptom = standIn(l.change())
	}
	e := r.entryOf(o)
	e.page = l.scope().key()
	if e.failed() && r.isCold(o) && shape.LacksData(l.change()) {
		e.flags |= inconclusive
	}
	// A field may depend on a client's role, so another client's response is no control.
	_, clientFailed := precedingFailures(l.entries(), e)
	if !o.Old || clientFailed || e.is(withoutUnit) {
		r.addToLog(l.scope(), o, e)
	}
}

// change returns nil unless the log is about a shape.
func (l *log) change() *donav1.ShapeChange {
	if len(l.Shapes) == 0 {
		return nil
	}
	return l.Shapes[0]
}

// shapeScale uses the caller's estimate, because the hosts do not know the old version's shapes.
func (l *log) shapeScale() scale {
	usual := max(float64(l.UsualRate), minUsualRate)
	return scale{usual: usual, broken: usual + brokenShare*(1-usual), limit: warningScore, noRetries: !shape.RejectsForm(l.change())}
}

// mergeShapes marks a change as redundant if a stronger finding lists it, as for another query of the route.
func mergeShapes(findings []Finding) {
	var listed []string
	for i, f := range findings {
		if len(f.Shapes) == 0 || f.Level == 0 {
			continue
		}
		findings[i].Redundant = classify.Covers(listed, f.Difference())
		for _, c := range f.Shapes {
			listed = append(listed, shape.Difference(c, f.Name))
		}
	}
}
