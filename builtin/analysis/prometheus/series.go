package prometheus

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/builtin/internal/fetch"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// A point is the value of one series.
type point struct {
	labels string // without the metric name
	value  float64
}

func labelText(metric map[string]any) string {
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(metric)) {
		if name != "__name__" {
			pairs = append(pairs, fmt.Sprintf("%s=%q", name, metric[name]))
		}
	}
	return "{" + strings.Join(pairs, ",") + "}"
}

func (c Config) checkDenominator(d float64) error {
	switch {
	case math.IsInf(d, 0) || math.IsNaN(d):
		return errors.New("denominator: nan: the value is " + number(d))
	case d < c.MinDenominator || d <= 0:
		return fmt.Errorf("denominator is %s: it must be above 0 and at least %s", number(d), number(c.MinDenominator))
	}
	return nil
}

// divide pairs series by their labels. A series with an unusable denominator is NaN.
func (c Config) divide(upper, lower []point) ([]point, error) {
	if len(upper) == 1 && len(lower) == 1 {
		upper[0].labels = lower[0].labels
	}
	numerators := map[string]float64{}
	for _, p := range upper {
		numerators[p.labels] += p.value
	}
	ratios := make([]point, len(lower))
	for i, p := range lower {
		ratios[i] = point{p.labels, math.NaN()}
		if c.checkDenominator(p.value) == nil {
			ratios[i].value = numerators[p.labels] / p.value
		}
	}
	for _, p := range lower {
		delete(numerators, p.labels)
	}
	if len(numerators) > 0 && len(upper) == 1 {
		return nil, fmt.Errorf("denominator: ambiguous %d: no series has the labels of the numerator", len(lower))
	}
	if len(numerators) > 0 {
		return nil, fmt.Errorf("numerator: ambiguous %d: no denominator has the same labels", len(numerators))
	}
	return ratios, nil
}

// excess is how far a value is outside the bounds: at most 0 if it is within them, and
// NaN if it cannot be compared.
func excess(q *donav1.AnalysisQuery, v float64) float64 {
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

// reply reduces a result to the one value that the host compares with the bounds.
func (c Config) reply(q *donav1.AnalysisQuery, points []point, raw []byte) *pluginv1.EvaluateReply {
	r := &pluginv1.EvaluateReply{Value: points[0].value, HasValue: true, Evidence: fetch.Evidence(raw)}
	if len(points) == 1 {
		switch {
		case math.IsNaN(r.Value) || math.IsInf(r.Value, -1):
			return fetch.Missing(errors.New("nan: the value is "+number(r.Value)), raw)
		case math.IsInf(r.Value, 1) && !q.GetNoMaxValue():
			r.Verdict, r.Detail = donav1.Verdict_VERDICT_BREACH, "the value is +Inf, which exceeds any threshold"
		}
		return r
	}
	var worst point
	measured, breaching := 0, 0
	for _, p := range points {
		over := excess(q, p.value)
		if math.IsNaN(over) {
			continue
		}
		if measured++; measured == 1 || over > excess(q, worst.value) {
			worst = p
		}
		if over > 0 {
			breaching++
		}
	}
	switch {
	case breaching > 0 && (c.AllSeries || breaching == measured):
	case !c.AllSeries:
		return fetch.Missing(fmt.Errorf("ambiguous %d: the query matched several series, %d of them out of bounds; aggregate it or set all_series", len(points), breaching), raw)
	case measured < len(points):
		return fetch.Missing(fmt.Errorf("nan: %d of %d series have no usable value", len(points)-measured, len(points)), raw)
	}
	r.Value = worst.value
	r.Detail = fetch.Line(fmt.Sprintf("%d of %d series are out of bounds; the worst is %s in %s", breaching, len(points), number(worst.value), worst.labels))
	return r
}
