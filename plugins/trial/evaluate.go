// Package trial calls plugins where the result decides nothing: in a dry run, in a replay,
// and in the trial that compares a new version of a cluster plugin with the one that runs.
package trial

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/dodona-project/dodona/internal/protocol/handshake"
	"github.com/dodona-project/dodona/internal/spec/querylint"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/analysis"
	"github.com/dodona-project/dodona/plugins/probe"
	"github.com/dodona-project/dodona/plugins/trial/replay"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

const defaultTimeoutMS = 3000

// Evaluate returns a plugin's reply as a rollout interprets it. An error of the plugin is a
// MISSING reply with BackendError.
func Evaluate(ctx context.Context, caller analysis.Caller, req *pluginv1.EvaluateRequest) *pluginv1.EvaluateReply {
	q := req.Query
	ctx, cancel := context.WithTimeout(ctx, time.Duration(cmp.Or(q.TimeoutMs, defaultTimeoutMS))*time.Millisecond+probe.Slack)
	defer cancel()
	m, err := analysis.New(caller).Evaluate(ctx, q.Provider, req)
	if err != nil {
		m = analysis.Missing(q.Provider, err)
	}
	bounded := m.HasValue && (q.HasMinValue || q.MaxValue != 0)
	if m.Verdict == donav1.Verdict_VERDICT_PASS && bounded && replay.Margin(q, m.Value) < 0 {
		m.Verdict, m.Detail = donav1.Verdict_VERDICT_MISSING, "contradictory: a pass with a value out of bounds"
	}
	return &pluginv1.EvaluateReply{
		Verdict: m.Verdict, Value: m.Value, HasValue: m.HasValue, Detail: m.Detail, Evidence: m.Evidence, State: m.State,
		InvalidQuery: m.Invalid, BackendError: m.Failed || err != nil, RetryAfter: durationpb.New(m.RetryAfter),
	}
}

var (
	endPlaceholder     = regexp.MustCompile(`\{\{\s*to(_ms|_rfc3339)?\s*\}\}`)
	addressPlaceholder = regexp.MustCompile(`\{\{\s*(canary|stable)_address`)
)

// CheckReplayable returns an error if a check would measure the present instead of a past step.
func CheckReplayable(caller analysis.Caller, q *donav1.AnalysisQuery) error {
	switch text := querylint.Text(q); {
	case q.When != donav1.AnalysisQuery_WHEN_UNSPECIFIED, addressPlaceholder.MatchString(text):
		return errors.New("it tests running endpoints")
	case !caller.Capable(plugins.ID{Kind: plugins.KindAnalysis, Name: q.Provider}, handshake.CapabilityReplay):
		return fmt.Errorf("plugin %s does not declare the capability replay (plugin.Replay in Go), so it may read current data", q.Provider)
	case q.Provider == "http-json" && !endPlaceholder.MatchString(text):
		return errors.New("it would read current data; end its time range at {{to}}, {{to_ms}} or {{to_rfc3339}}")
	}
	return nil
}

// maxReplayFailures is how many failures in a row end a replay. Live rollouts share the backend
// and its quota.
const maxReplayFailures = 3

// Replayer returns a function that evaluates the steps of one check. It is safe for concurrent use.
func Replayer(ctx context.Context, caller analysis.Caller) replay.Func {
	var failures atomic.Int32
	var stopped atomic.Pointer[string]
	return func(step *pluginv1.StepRecord) (*pluginv1.EvaluateReply, error) {
		if cause := stopped.Load(); cause != nil {
			return nil, errors.New("stopped after: " + *cause)
		}
		reply := Evaluate(ctx, caller, step.Request)
		if !reply.BackendError {
			failures.Store(0)
			return reply, nil
		}
		if failures.Add(1) >= maxReplayFailures || reply.RetryAfter.AsDuration() > 0 {
			stopped.Store(&reply.Detail)
		}
		if reply.InvalidQuery {
			return nil, errors.New(reply.Detail)
		}
		return nil, fmt.Errorf("%w: %s", replay.ErrCheck, reply.Detail)
	}
}
