package trial

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/analysis"
	"github.com/dodona-project/dodona/plugins/lock"
	"github.com/dodona-project/dodona/plugins/probe"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

const (
	// MaxTargets is how many targets a source offers for one plugin.
	MaxTargets = 8
	// targetAge is how long after its last check an endpoint or a proxy counts as a target.
	targetAge = 5 * time.Minute
)

// A Target is a call that a plugin currently gets.
type Target struct {
	Plugin plugins.ID // for a command, the exec built-in that runs it
	name   string
	call   func(context.Context, Caller) outcome
}

// A Source lists the targets of a plugin or a command.
type Source interface {
	Targets(ctx context.Context, id plugins.ID) ([]Target, error)
}

// A Caller reaches the serving version of a plugin, or a candidate.
type Caller interface {
	analysis.Caller
	probe.Caller
}

// AnalysisTarget is the evaluation of a request.
func AnalysisTarget(req *pluginv1.EvaluateRequest) Target {
	name := fmt.Sprintf("check %s of %s %s", req.Query.Name, req.Service, req.CanaryVariant)
	return Target{plugins.ID{Kind: plugins.KindAnalysis, Name: req.Query.Provider}, name, func(ctx context.Context, c Caller) outcome {
		reply := Evaluate(ctx, c, req)
		if reply.BackendError {
			return outcome{errored, reply.Detail}
		}
		return outcome{verdicts[reply.Verdict], reply.Detail}
	}}
}

var (
	verdicts = map[donav1.Verdict]result{donav1.Verdict_VERDICT_PASS: passed, donav1.Verdict_VERDICT_BREACH: failed, donav1.Verdict_VERDICT_MISSING: noData}
	health   = map[controlplanev1.HealthObservation_Result]result{controlplanev1.HealthObservation_RESULT_SUCCESS: passed, controlplanev1.HealthObservation_RESULT_FAILURE: failed}
)

// RecentProbes remembers a few targets of each probe and command, preferably healthy ones. The
// zero value is ready, and is safe for concurrent use.
type RecentProbes struct {
	mu     sync.Mutex
	checks map[plugins.ID][]probeCall // oldest first
}

type probeCall struct {
	probe   string
	config  *structpb.Struct
	req     *pluginv1.CheckRequest
	forward probe.Forwarder // may be nil
	at      time.Time
	healthy bool
}

// Check runs a health check and remembers its target.
func (r *RecentProbes) Check(ctx context.Context, probes *probe.Facade, name string, config *structpb.Struct, req *pluginv1.CheckRequest) (probe.Observation, error) {
	o, err := probes.Check(ctx, name, config, req)
	id := plugins.ID{Kind: plugins.KindProbe, Name: name}
	if name == "exec" {
		id = plugins.ID{Kind: lock.KindCommand, Name: config.GetFields()["command"].GetStringValue()}
	}
	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	calls := slices.DeleteFunc(r.checks[id], func(c probeCall) bool {
		return now.Sub(c.at) > targetAge || c.req.GetEndpointAddress() == req.GetEndpointAddress() && c.req.GetProxy().GetProxyId() == req.GetProxy().GetProxyId()
	})
	if len(calls) == MaxTargets {
		i := max(0, slices.IndexFunc(calls, func(c probeCall) bool { return !c.healthy }))
		calls = slices.Delete(calls, i, i+1)
	}
	if r.checks == nil {
		r.checks = map[plugins.ID][]probeCall{}
	}
	r.checks[id] = append(calls, probeCall{name, config, req, probe.ForwarderOf(ctx), now, health[o.Result] == passed})
	return o, err
}

// Targets implements Source.
func (r *RecentProbes) Targets(_ context.Context, id plugins.ID) (targets []Target, _ error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range r.checks[id] {
		if time.Since(c.at) <= targetAge {
			name := cmp.Or(c.req.GetEndpointAddress(), "proxy "+c.req.GetProxy().GetProxyId())
			targets = append(targets, Target{plugins.ID{Kind: plugins.KindProbe, Name: c.probe}, name, c.repeat})
		}
	}
	return targets, nil
}

func (c probeCall) repeat(ctx context.Context, caller Caller) outcome {
	o, _ := probe.New(caller).Check(probe.WithForwarder(ctx, c.forward), c.probe, c.config, c.req) // the observation describes the error
	return outcome{cmp.Or(health[o.Result], errored), o.Detail}
}
