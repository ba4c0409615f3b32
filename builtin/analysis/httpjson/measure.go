package httpjson

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/dodona-project/dodona/builtin/internal/bounds"
	"github.com/dodona-project/dodona/builtin/internal/fetch"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

var (
	errEmpty     = errors.New("no data: the result is empty")
	errNotNumber = errors.New("type: the value is not a number")
	errBoolean   = errors.New("type: the value is not a number; set expect for a boolean")
)

// measure evaluates every series that the path selects. One breaching series decides;
// otherwise each must have a value.
func (c Config) measure(q *donav1.AnalysisQuery, doc any) (*pluginv1.EvaluateReply, error) {
	parts, err := split(c.Path)
	if err != nil {
		return nil, err
	}
	var points [][]string // the path within a series
	if last := len(parts) - 1; c.Reduce != "" {
		parts, points = parts[:last], [][]string{nil, parts[last]}
	}
	if c.Expect != nil {
		q = &donav1.AnalysisQuery{} // a mismatch counts as 1, above the bound of 0
	}
	var (
		w         walker
		tally     = bounds.Tally{Query: q}
		unusable  error // why the first series without a value has none
		defaulted bool
		worst     any
	)
	w.walk(doc, parts, "", func(at string, v any) {
		value, err := c.value(&w, v, points)
		if errors.Is(err, errEmpty) && c.Default != nil {
			value, err, defaulted = *c.Default, nil, true
		}
		if err != nil {
			value, unusable = math.NaN(), cmp.Or(unusable, err)
		}
		if tally.Add(at, value); tally.WorstName == at {
			worst = v
		}
	})
	unmet, passing := c.unmet(doc), tally.Breaching == 0
	switch {
	case w.reported != "" && (defaulted || unmet != nil || passing && (unusable != nil || hasErrorStatus(doc))):
		return nil, &fetch.Failure{Text: "error: the server reported: " + w.reported, Permanent: !fetch.Temporary(w.reported)}
	case unmet != nil:
		return nil, unmet
	case passing && tally.Measured < tally.Series:
		return nil, fmt.Errorf("%w (%d of %d series at %s)", cmp.Or(unusable, errNotNumber), tally.Series-tally.Measured, tally.Series, c.Path)
	case c.Expect != nil && passing:
		return &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_PASS, Detail: c.Path + " is " + show(worst)}, nil
	case c.Expect != nil:
		return &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_BREACH, Detail: c.Path + " is " + show(worst) + ", expected " + show(c.Expect)}, nil
	}
	r := &pluginv1.EvaluateReply{Value: tally.Worst, HasValue: true}
	if tally.Series > 1 {
		r.Detail = tally.String()
	} else if defaulted {
		r.Detail = "the result is empty, so the default applies"
	}
	return r, nil
}

// value converts one series to a number.
func (c Config) value(w *walker, v any, points [][]string) (float64, error) {
	if err, ok := v.(error); ok {
		return 0, err
	}
	switch {
	case c.Expect != nil && v != nil:
		return mismatch(c.Expect, v)
	case c.Reduce == "":
		return number(v)
	}
	var values []float64
	var invalid error
	w.walk(v, points, "", func(_ string, point any) {
		if n, err := number(point); err == nil {
			values = append(values, n)
		} else if !errors.Is(err, errEmpty) {
			invalid = cmp.Or(invalid, err)
		}
	})
	if invalid != nil || len(values) == 0 {
		return 0, cmp.Or(invalid, errEmpty)
	}
	return reduce(c.Reduce, values), nil
}

func reduce(how string, values []float64) (result float64) {
	switch how {
	case "last":
		return values[len(values)-1]
	case "max":
		return slices.Max(values)
	case "min":
		return slices.Min(values)
	}
	for _, v := range values {
		result += v
	}
	if how == "mean" {
		result /= float64(len(values))
	}
	return result
}

// number accepts a number or a numeric string. Null and "NaN" are errEmpty.
func number(v any) (float64, error) {
	switch v := v.(type) {
	case nil:
		return 0, errEmpty
	case error:
		return 0, v
	case bool:
		return 0, errBoolean
	case float64:
		return v, nil
	case string:
		var n *float64
		switch {
		case v == "NaN":
			return 0, errEmpty
		case v == "+Inf":
			return math.Inf(1), nil
		case json.Unmarshal([]byte(v), &n) == nil && n != nil:
			return *n, nil
		}
	}
	return 0, errNotNumber
}
