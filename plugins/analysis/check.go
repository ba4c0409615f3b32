package analysis

import (
	"bytes"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/text/line"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// fault is why an answer is refused. reason is a label of a metric.
type fault struct{ reason, detail string }

func refuse(reason, format string, args ...any) *fault {
	return &fault{reason: reason, detail: fmt.Sprintf(format, args...)}
}

// The reasons, each with its rows in the tests.
const (
	reasonVerdict = "verdict"
	reasonState   = "state"
	reasonRetry   = "retry_after"
)

const (
	pass    = donav1.Verdict_VERDICT_PASS
	breach  = donav1.Verdict_VERDICT_BREACH
	missing = donav1.Verdict_VERDICT_MISSING
)

// check turns a response into a measurement, or rejects it. flaw describes a field that
// was shortened or dropped: only an unknown verdict can invalidate a breach.
func check(q *donav1.AnalysisQuery, r *pluginv1.EvaluateReply) (m Measurement, flaw string, bad *fault) {
	if r.GetVerdict() < 0 || r.GetVerdict() > missing {
		return m, "", refuse(reasonVerdict, "verdict is %d: must be between 0 and %d", r.GetVerdict(), missing)
	}
	m = Measurement{Detail: strings.TrimSpace(r.GetDetail()), Evidence: r.GetEvidence(), State: r.GetState()}
	if len(m.Detail) > MaxDetail || !line.Is(m.Detail) {
		m.Detail, flaw = line.Of(m.Detail, MaxDetail), "detail is not one printable line of at most 1 KiB"
	}
	if len(m.Evidence) > MaxEvidence {
		m.Evidence, flaw = bytes.Clone(m.Evidence[:MaxEvidence]), "evidence exceeds 64 KiB"
	}
	if len(m.State) > MaxState {
		m.State, bad = nil, refuse(reasonState, "state has %d bytes: the limit is %d", len(r.GetState()), MaxState)
	}
	if d := r.GetRetryAfter(); d != nil {
		if err := d.CheckValid(); err != nil || d.AsDuration() < 0 {
			bad = refuse(reasonRetry, "retry_after must be a non-negative duration")
		} else {
			m.RetryAfter = min(d.AsDuration(), MaxRetryAfter)
		}
	}
	var why string
	m.Verdict, why = verdict(q, r)
	if bad != nil {
		if m.Verdict != breach {
			return Measurement{}, "", bad
		}
		flaw = bad.detail
	}
	m.Invalid = m.Verdict == missing && r.GetInvalidQuery()
	m.Failed = m.Invalid || m.Verdict == missing && r.GetBackendError()
	if m.Detail == "" || m.Verdict == missing && why != "" {
		m.Detail = join(why, m.Detail)
	}
	if m.Verdict != missing && r.GetHasValue() {
		m.Value, m.HasValue = r.GetValue(), true
	}
	return m, flaw, nil
}

// verdict decides what an answer says. why is for people.
func verdict(q *donav1.AnalysisQuery, r *pluginv1.EvaluateReply) (v donav1.Verdict, why string) {
	value, has := r.GetValue(), r.GetHasValue()
	if has && (math.IsNaN(value) || math.IsInf(value, -1)) {
		return missing, fmt.Sprintf("value is %v", value)
	}
	switch r.GetVerdict() {
	case pass:
		if has && math.IsInf(value, 1) {
			return missing, "the plugin reported pass with a value of +Inf"
		}
		return pass, "the plugin reported pass"
	case breach:
		return breach, "the plugin reported breach"
	case missing:
		if r.GetDetail() == "" {
			return missing, "the plugin reported missing"
		}
		return missing, ""
	}
	if !has {
		return missing, "the plugin returned no data"
	}
	return Compare(q, value)
}

// Compare judges a value by the bounds of a query: above max_value (unless
// no_max_value) or below min_value (if has_min_value) is a breach. +Inf without an
// upper bound, NaN and -Inf are missing, and so is everything when the query has no
// usable bound. why says it for people.
func Compare(q *donav1.AnalysisQuery, value float64) (v donav1.Verdict, why string) {
	hasMax, hasMin := !q.GetNoMaxValue(), q.GetHasMinValue()
	switch {
	case math.IsNaN(value) || math.IsInf(value, -1):
		return missing, fmt.Sprintf("value is %v", value)
	case q == nil || !hasMax && !hasMin:
		return missing, "the query has no threshold"
	case hasMax && !finite(q.GetMaxValue()) || hasMin && !finite(q.GetMinValue()):
		return missing, "a query threshold is not a finite number"
	case math.IsInf(value, 1) && !hasMax:
		return missing, "value is +Inf and there is no upper bound"
	case math.IsInf(value, 1):
		return breach, "value is +Inf"
	case hasMax && value > q.GetMaxValue():
		return breach, number(value) + " > max " + number(q.GetMaxValue())
	case hasMin && value < q.GetMinValue():
		return breach, number(value) + " < min " + number(q.GetMinValue())
	case hasMax && hasMin:
		return pass, "min " + number(q.GetMinValue()) + " <= " + number(value) + " <= max " + number(q.GetMaxValue())
	case hasMin:
		return pass, number(value) + " >= min " + number(q.GetMinValue())
	}
	return pass, number(value) + " <= max " + number(q.GetMaxValue())
}

// number is what %v writes.
func number(f float64) string { return strconv.FormatFloat(f, 'g', -1, 64) }

func finite(f float64) bool { return !math.IsNaN(f) && !math.IsInf(f, 0) }

func join(why, detail string) string {
	switch {
	case detail == "":
		return why
	case why == "":
		return detail
	}
	return line.Of(why+": "+detail, MaxDetail)
}

// differencesOf drops the names that are beyond the limits, or that contain a secret.
func differencesOf(r *pluginv1.EvaluateReply, redact func(string) string) (names []string) {
	for _, name := range r.GetDifferences() {
		isLine := strings.TrimSpace(name) != "" && line.Is(name)
		valid := isLine && len(name) <= protocol.MaxDifferenceBytes && redact(name) == name
		if valid && len(names) < protocol.MaxDifferences {
			names = append(names, name)
		}
	}
	return names
}
