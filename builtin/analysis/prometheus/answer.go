package prometheus

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/builtin/internal/fetch"
)

// errNoSeries is the reading of an empty vector.
var errNoSeries = errors.New("no series: the query matched nothing")

// answer is the part of the HTTP API's reply that decides.
type answer struct {
	Status    string   `json:"status"`
	ErrorType string   `json:"errorType"`
	Error     string   `json:"error"`
	Warnings  []string `json:"warnings"`
	IsPartial bool     `json:"isPartial"` // VictoriaMetrics
	Data      struct {
		ResultType string          `json:"resultType"`
		Result     json.RawMessage `json:"result"`
	} `json:"data"`
}

// sample is a point of time and a number, as text.
type sample struct {
	value float64
}

func (s *sample) UnmarshalJSON(data []byte) error {
	var pair []json.RawMessage
	if err := json.Unmarshal(data, &pair); err != nil || len(pair) != 2 {
		return errors.New("a sample is not a pair of time and value")
	}
	var at float64
	var text string
	if json.Unmarshal(pair[0], &at) != nil || json.Unmarshal(pair[1], &text) != nil {
		return errors.New("a sample is not a pair of time and value")
	}
	// A decimal number, or one of the three names that Prometheus writes. What is
	// out of range is no +Inf: nobody measured that.
	v, err := strconv.ParseFloat(text, 64)
	if err != nil || strings.ContainsAny(text, "xX_") || math.IsInf(v, 0) && text != "+Inf" && text != "-Inf" {
		return fmt.Errorf("value %.32q is not a number", text)
	}
	s.value = v
	return nil
}

// strict refuses an object that names a key twice, or one of ours in another
// case: encoding/json would take the last of them. A series' own labels are free.
func strict(raw []byte) error {
	d := json.NewDecoder(bytes.NewReader(raw))
	type level struct {
		keys   map[string]bool // nil in an array
		labels bool
	}
	var open []level
	var name string // the key whose value comes next
	key := false    // a key comes next
	for {
		token, err := d.Token()
		if err != nil {
			return nil //nolint:nilerr // what is no JSON is told by who decodes it
		}
		switch token {
		case json.Delim('{'):
			open, key = append(open, level{keys: map[string]bool{}, labels: name == "metric"}), true
			continue
		case json.Delim('['):
			open, key = append(open, level{}), false
			continue
		case json.Delim('}'), json.Delim(']'):
			open = open[:len(open)-1]
		default:
			if !key {
				break
			}
			name, _ = token.(string)
			in := open[len(open)-1]
			folded := strings.ToLower(name)
			if !in.labels && (in.keys[folded] || known[folded] != "" && known[folded] != name) {
				return fmt.Errorf("bad body: key %.32q is duplicated or has the wrong case", name)
			}
			in.keys[folded] = true
			key = false
			continue
		}
		key = len(open) > 0 && open[len(open)-1].keys != nil
	}
}

// known are the keys that are read, by themselves in lower case.
var known = map[string]string{"status": "status", "data": "data", "resulttype": "resultType", "result": "result", "value": "value",
	"histogram": "histogram", "warnings": "warnings", "error": "error", "errortype": "errorType", "metric": "metric", "ispartial": "isPartial"}

// readSeries returns at least one point. Any other form is an error whose
// text begins with the reason.
func readSeries(raw []byte, allowPartial bool) ([]point, error) {
	var a answer
	d := json.NewDecoder(bytes.NewReader(raw))
	if err := d.Decode(&a); err != nil {
		return nil, errors.New("bad body: not a Prometheus query response")
	}
	if _, err := d.Token(); err != io.EOF {
		return nil, errors.New("bad body: more than one JSON value")
	}
	if err := strict(raw); err != nil {
		return nil, err
	}
	// Some versions list advice about the query among the warnings. It does not mean missing data.
	a.Warnings = slices.DeleteFunc(a.Warnings, func(w string) bool { return strings.HasPrefix(w, "PromQL info:") })
	switch {
	case a.Status == "error" && a.Error == "":
		return nil, errors.New("bad body: the server reported an error without details")
	case a.Status == "error":
		return nil, &fetch.Failure{Text: "bad body: the server reported " + a.ErrorType + ": " + a.Error, Permanent: a.ErrorType == "bad_data"}
	case a.Status != "success":
		return nil, fmt.Errorf("bad body: status is %.32q", a.Status)
	case len(a.Warnings) > 0 && !allowPartial:
		return nil, fmt.Errorf("partial: %d warnings, the first: %s", len(a.Warnings), a.Warnings[0])
	case a.IsPartial && !allowPartial:
		return nil, errors.New("partial: the server reported isPartial")
	}
	switch a.Data.ResultType {
	case "scalar":
		var s sample
		if err := unmarshal(a.Data.Result, &s); err != nil {
			return nil, err
		}
		return []point{{value: s.value}}, nil
	case "vector":
		return readVector(a.Data.Result)
	case "string", "matrix":
		return nil, &fetch.Failure{Text: "type: the result is a " + a.Data.ResultType + ", not a number", Permanent: true}
	}
	return nil, fmt.Errorf("type: the result is a %.32q, not a number", a.Data.ResultType)
}

func readVector(result json.RawMessage) ([]point, error) {
	var series []struct {
		Metric    map[string]any  `json:"metric"`
		Value     *sample         `json:"value"`
		Histogram json.RawMessage `json:"histogram"`
	}
	if err := unmarshal(result, &series); err != nil {
		return nil, err
	}
	switch {
	case series == nil:
		return nil, errors.New("bad body: the result is missing")
	case len(series) == 0:
		return nil, errNoSeries
	}
	points := make([]point, len(series))
	for i, s := range series {
		switch {
		case s.Histogram != nil:
			return nil, errors.New("type: the result is a histogram, not a number")
		case s.Value == nil:
			return nil, errors.New("bad body: a series without a value")
		}
		points[i] = point{labelText(s.Metric), s.Value.value}
	}
	return points, nil
}

func unmarshal(data json.RawMessage, v any) error {
	if len(data) == 0 {
		return errors.New("bad body: the result is missing")
	}
	if err := json.Unmarshal(data, v); err != nil {
		return fmt.Errorf("bad body: %w", err)
	}
	return nil
}

func number(v float64) string { return strconv.FormatFloat(v, 'g', -1, 64) }
