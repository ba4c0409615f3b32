package prometheus

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/builtin/internal/bounds"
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
	t := bounds.Tally{Query: q}
	for _, p := range points {
		t.Add(p.labels, p.value)
	}
	switch {
	case t.Breaching > 0 && (c.AllSeries || t.Breaching == t.Measured):
	case !c.AllSeries:
		return fetch.Missing(fmt.Errorf("ambiguous %d: the query matched several series, %d of them out of bounds; aggregate it or set all_series", t.Series, t.Breaching), raw)
	case t.Measured < t.Series:
		return fetch.Missing(fmt.Errorf("nan: %d of %d series have no usable value", t.Series-t.Measured, t.Series), raw)
	}
	r.Value, r.Detail = t.Worst, fetch.Line(t.String())
	return r
}
