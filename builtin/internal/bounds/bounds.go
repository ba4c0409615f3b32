// Package bounds compares several series with the thresholds of a query. The prometheus and
// http-json analyses call it to find the one value that the host evaluates.
package bounds

import (
	"fmt"
	"math"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A Tally counts series and keeps the worst value.
type Tally struct {
	Query                       *donav1.AnalysisQuery
	Series, Measured, Breaching int
	Worst                       float64 // farthest outside the bounds, or else closest to one
	WorstName                   string
}

// Add counts a series. A value that cannot be compared, such as NaN, is not measured.
func (t *Tally) Add(name string, value float64) {
	t.Series++
	over := t.excess(value)
	if math.IsNaN(over) {
		return
	}
	if t.Measured++; t.Measured == 1 || over > t.excess(t.Worst) {
		t.Worst, t.WorstName = value, name
	}
	if over > 0 {
		t.Breaching++
	}
}

func (t *Tally) String() string {
	return fmt.Sprintf("%d of %d series are out of bounds; the worst is %v in %s", t.Breaching, t.Series, t.Worst, t.WorstName)
}

// excess is how far a value is outside the bounds: at most 0 if it is within them, and
// NaN if it cannot be compared.
func (t *Tally) excess(v float64) float64 {
	q := t.Query
	if math.IsNaN(v) || math.IsInf(v, -1) || math.IsInf(v, 1) && q.GetNoMaxValue() {
		return math.NaN()
	}
	over := math.Inf(-1)
	if !q.GetNoMaxValue() {
		over = v - q.GetMaxValue()
	}
	if q.GetHasMinValue() {
		over = max(over, q.GetMinValue()-v)
	}
	return over
}
