// Package replay evaluates a check for the recorded steps of past rollouts. The host uses it
// with its plugins, and the CLI with a local plugin or with the values that were measured.
package replay

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/spec/placeholder"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

const (
	pass    = donav1.Verdict_VERDICT_PASS
	breach  = donav1.Verdict_VERDICT_BREACH
	missing = donav1.Verdict_VERDICT_MISSING
)

// ErrCheck wraps an error of the plugin or its backend. It starts the detail of such a result.
var ErrCheck = errors.New("the check returned an error")

// A Func evaluates a step, whose request has the expanded query and the plugin's state. It
// returns the reply as a host interprets it, or the reason why the step cannot be replayed.
type Func func(step *pluginv1.StepRecord) (*pluginv1.EvaluateReply, error)

// Rollout returns a check's verdict on one rollout: the first breach, or else the first step
// without a result, or else the passing step that came closest to a bound.
func Rollout(record *pluginv1.RolloutRecord, q *donav1.AnalysisQuery, evaluate Func) *donav1.CheckEvaluation {
	result := &donav1.CheckEvaluation{Name: q.Name, Advisory: q.Advisory, RolloutId: record.Id, CanaryVariant: record.CanaryVariant, Outcome: record.Outcome}
	reply, req, err := decisiveStep(record, q, evaluate)
	if errors.Is(err, ErrCheck) {
		result.Detail = err.Error()
		return result
	} else if err != nil {
		result.Detail = "cannot be replayed: " + err.Error()
		return result
	}
	result.Service, result.Step = req.Service, req.StepIndex+1
	result.Verdict, result.Value, result.HasValue, result.Detail = reply.Verdict, reply.Value, reply.HasValue, reply.Detail
	if reply.Verdict == breach && q.FailureLimit > 0 {
		result.Detail += "; failure_limit might have tolerated this"
	}
	return result
}

func decisiveStep(record *pluginv1.RolloutRecord, q *donav1.AnalysisQuery, evaluate Func) (worst *pluginv1.EvaluateReply, at *pluginv1.EvaluateRequest, err error) {
	var state []byte
	var began time.Time
	for _, step := range record.Steps {
		step = proto.CloneOf(step)
		req := step.Request
		if req.GetReplayUntil() == nil {
			return nil, nil, errors.New("a recorded step has no replay_until")
		}
		if req.StepIndex < q.SkipSteps {
			continue
		}
		end := req.ReplayUntil.AsTime()
		if began = cmp.Or(began, req.StepStartedAt.AsTime()); end.Sub(began).Seconds() < float64(q.InitialDelaySeconds) {
			continue
		}
		req.Query, req.State = proto.CloneOf(q), state
		req.Query.Query, _ = placeholder.Expand(q.Query, placeholder.Values(req, end), nil) // unknown names belong to the plugin
		reply, err := evaluate(step)
		tooLow := reply.GetHasValue() && q.HasMinValue && reply.Value < q.MinValue
		if tooLow && end.Sub(req.StepStartedAt.AsTime()).Seconds() < float64(q.DelaySeconds) {
			continue // a live check waits for late data
		}
		if err != nil || reply.Verdict == breach {
			return reply, req, err
		}
		if q.DelaySeconds > 0 && time.Since(end).Seconds() < float64(q.DelaySeconds) {
			return nil, nil, errors.New("it ended less than the check's delay ago")
		}
		state = reply.State
		if worst == nil || worst.Verdict == pass && (reply.Verdict == missing || Margin(q, reply.Value) <= Margin(q, worst.Value)) {
			worst, at = reply, req
		}
	}
	switch {
	case record.LostSteps > 0:
		return nil, nil, fmt.Errorf("%d of its steps were not recorded", record.LostSteps)
	case worst == nil:
		return nil, nil, errors.New("it ended before any step that the check applies to")
	}
	return worst, at, nil
}

// Margin is the distance of a value from the nearest bound. It is negative outside the bounds.
func Margin(q *donav1.AnalysisQuery, value float64) float64 {
	margin := math.Inf(1)
	if !q.NoMaxValue {
		margin = q.MaxValue - value
	}
	if q.HasMinValue {
		margin = min(margin, value-q.MinValue)
	}
	return margin
}

// Threshold applies a check's bounds to all values that the check of the same name measured.
func Threshold(step *pluginv1.StepRecord) (*pluginv1.EvaluateReply, error) {
	q := step.Request.Query
	values := step.Values[q.Name]
	if values == nil {
		return &pluginv1.EvaluateReply{Verdict: missing, Detail: "the check measured no value in this step"}, nil
	}
	reply := &pluginv1.EvaluateReply{Verdict: pass, Value: values.Max, HasValue: true, Detail: fmt.Sprintf("measured %.4g to %.4g", values.Min, values.Max)}
	if Margin(q, values.Min) < Margin(q, values.Max) {
		reply.Value = values.Min
	}
	if Margin(q, reply.Value) < 0 {
		reply.Verdict = breach
	}
	return reply, nil
}
