// Package evaluation runs checks without a rollout, with the host's plugins: for the present in
// a dry run or an upgrade trial, and for past steps in a replay. The API authorizes the checks
// and then calls it.
package evaluation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/healthcheck"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/plugins/usage"
	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/checkoutput"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/placeholder"
	"github.com/dodona-project/dodona/internal/spec/querylint"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/analysis"
	"github.com/dodona-project/dodona/plugins/trial"
	"github.com/dodona-project/dodona/plugins/trial/replay"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

const (
	// Together, these use at most a quarter of a plugin's default concurrency.
	maxOperations, callsPerOperation = 4, 4

	maxChecks   = 64      // of one operation
	maxResponse = 8 << 10 // bytes
)

// A Service evaluates checks. Set its fields before use.
type Service struct {
	Store    store.Store
	Audit    *audit.Log
	Rollouts *rollout.Controller
	Plugins  *plugins.Host
	Analyses analysis.Caller // carries the calls of a dry run to Plugins

	// For probes.
	Probes  Probes
	Checker *healthcheck.Direct

	running atomic.Int32
}

// operation is one call of Evaluate.
type operation struct {
	*Service
	run   []string
	reply *donav1.EvaluateChecksReply
	calls []func() *donav1.CheckEvaluation
}

// Evaluate runs the checks of specs as req specifies, and the given probes, which must be valid.
// It calls nothing unless all checks are valid too.
func (s *Service) Evaluate(ctx context.Context, actor string, specs []*donav1.StartRolloutRequest, req *donav1.EvaluateChecksRequest, probes ...*donav1.SetServicePolicyRequest) (*donav1.EvaluateChecksReply, error) {
	defer s.running.Add(-1)
	if s.running.Add(1) > maxOperations {
		return nil, refusal.New(refusal.Exhausted, "this host is already running %d dry runs or replays; try again later", maxOperations)
	}
	o := &operation{Service: s, run: req.Run, reply: &donav1.EvaluateChecksReply{}}
	var checks []input
	for _, spec := range specs {
		requests, err := s.prepare(ctx, spec)
		if err != nil {
			return nil, err
		}
		if checks = append(checks, requests...); len(checks)+len(probes) > maxChecks {
			return nil, refusal.Field("files", "have more than %d checks; evaluate them in groups", maxChecks)
		}
	}
	if len(checks) == 0 && req.Replay {
		o.warn("the service's template has no check; name one with --query, --provider or --analysis-file")
	}
	services := map[string][]string{} // by the name of a check
	for _, in := range checks {
		services[in.Query.Name] = append(services[in.Query.Name], in.Service)
		if !req.Replay {
			o.addDryRun(ctx, in)
		} else if err := o.addReplay(ctx, in.Service, in.Query); err != nil {
			return nil, err
		}
	}
	for _, policy := range probes {
		services[ProbeName] = append(services[ProbeName], policy.Service)
		if err := o.addProbe(ctx, policy); err != nil {
			return nil, err
		}
	}
	if err := o.auditNamed(ctx, actor, services); err != nil {
		return nil, err
	}
	o.reply.Results = make([]*donav1.CheckEvaluation, len(o.calls))
	slots := make(chan struct{}, callsPerOperation)
	var calls sync.WaitGroup
	for i := 0; i < len(o.calls) && ctx.Err() == nil; i++ {
		slots <- struct{}{}
		calls.Go(func() {
			defer func() { <-slots }()
			o.reply.Results[i] = o.calls[i]()
		})
	}
	calls.Wait()
	return o.reply, ctx.Err()
}

// prepare validates a rollout as a start does, and returns the current input of each check.
func (s *Service) prepare(ctx context.Context, spec *donav1.StartRolloutRequest) ([]input, error) {
	if err := cmp.Or(
		refusal.Check("service", limits.Service(spec.Service)), rollout.CheckPlan(spec),
		refusal.Check("canary_variant", limits.OptionalName(spec.CanaryVariant)), refusal.Check("stable_variant", limits.OptionalName(spec.StableVariant)),
	); err != nil {
		return nil, err
	}
	if err := s.Rollouts.CheckQueries(ctx, spec); err != nil {
		return nil, err
	}
	return s.inputs(ctx, spec)
}

// auditNamed records who ran the checks that may have side effects.
func (o *operation) auditNamed(ctx context.Context, actor string, services map[string][]string) error {
	var named []string
	for _, name := range slices.Compact(slices.Sorted(slices.Values(o.run))) {
		for _, service := range services[name] {
			named = append(named, service+"/"+name)
		}
		if len(services[name]) == 0 {
			return refusal.Field("run", "names %s, which is not one of the checks", limits.Quote(name))
		}
	}
	if len(named) == 0 {
		return nil
	}
	return o.Store.Update(ctx, store.Hard, func(tx store.Tx) error {
		return o.Audit.Append(tx, audit.HostChain, audit.Entry{Kind: "check.run", Actor: actor, Detail: map[string]string{"checks": audit.Value(named)}})
	})
}

// requireNamed returns an error for a check that may have side effects and was not named.
func (o *operation) requireNamed(q *donav1.AnalysisQuery) error {
	hasEffects := q.Provider == "exec" || q.Provider == "webhook" || runsOnce(q)
	if hasEffects && !rehearse.IsCheck(q) && !slices.Contains(o.run, q.Name) {
		return fmt.Errorf("it may have side effects; to call it, add --run %s", q.Name)
	}
	return nil
}

// readsTraffic is false for the checks that usually test endpoints.
func readsTraffic(q *donav1.AnalysisQuery) bool {
	return !runsOnce(q) && q.Provider != "exec" && q.Provider != "webhook"
}

func runsOnce(q *donav1.AnalysisQuery) bool { return q.When != donav1.AnalysisQuery_WHEN_UNSPECIFIED }

func (o *operation) warn(text string) {
	if text != "" && !slices.Contains(o.reply.Warnings, text) {
		o.reply.Warnings = append(o.reply.Warnings, text)
	}
}

func (o *operation) addDryRun(ctx context.Context, in input) {
	req, q := in.EvaluateRequest, in.Query
	if comparegate.IsCheck(q) || q.Provider == "sequential" { // gates have no query, and require a step
		return
	}
	o.warn(querylint.CheckWarning(q))
	o.warn(querylint.DelayWarning(q))
	o.warn(querylint.AfterPromotionWarning(q))
	skipped := o.requireNamed(q)
	switch {
	case req.CanaryVariant == "":
		skipped = errors.New("the service has no variant yet")
	case len(req.CanaryAddresses) > 0:
	case runsOnce(q):
		skipped = fmt.Errorf("%s has no endpoint to test", req.CanaryVariant)
	default:
		o.warn(fmt.Sprintf("%s of %s has no endpoint, so it may have no data; you can name the variant that serves as the canary", req.CanaryVariant, req.Service))
	}
	o.calls = append(o.calls, func() *donav1.CheckEvaluation {
		recent := querylint.Recent(req, time.Now())
		result := &donav1.CheckEvaluation{Service: req.Service, Name: q.Name, CanaryVariant: req.CanaryVariant, Advisory: q.Advisory, Queries: expand(req)}
		if skipped != nil {
			result.Detail = skipped.Error()
			return result
		}
		_ = o.Plugins.Await(ctx, plugins.KindAnalysis, q.Provider) // it starts on first use; the call reports a failure
		reply := trial.Evaluate(ctx, o.Analyses, req)
		if recent != nil && reply.Verdict == donav1.Verdict_VERDICT_PASS {
			expand(recent)
			latest := trial.Evaluate(ctx, o.Analyses, recent)
			if stopped := querylint.Stopped(q, latest.Detail); stopped != "" || latest.BackendError {
				reply.Verdict, reply.Detail = donav1.Verdict_VERDICT_MISSING, cmp.Or(stopped, latest.Detail)
			}
		}
		result.Verdict, result.Value, result.HasValue, result.Detail = reply.Verdict, reply.Value, reply.HasValue, reply.Detail
		if in.recorded != "" && readsTraffic(q) {
			result.Detail = strings.TrimPrefix(result.Detail+"; "+in.recorded, "; ")
		}
		response := string(reply.Evidence)
		if req.Query.GetProvider() == checkoutput.Provider && result.Verdict != donav1.Verdict_VERDICT_PASS {
			response = checkoutput.Shorten(response, maxResponse)
		}
		result.Response = strings.ToValidUTF8(response[:min(len(response), maxResponse)], "\uFFFD")
		return result
	})
}

// expand replaces the placeholders in a request's query. It returns that and the texts that a
// built-in provider expands itself. The settings of other plugins may be secret.
func expand(req *pluginv1.EvaluateRequest) map[string]string {
	q, values := req.Query, placeholder.Values(req, time.Now())
	q.Query, _ = placeholder.Expand(q.Query, values, nil) // unknown names belong to the plugin
	values["query"] = q.Query
	texts := map[string]string{"query": q.Query}
	for _, key := range querylint.TextSettings {
		if querylint.RejectsUnknownPlaceholders(q.Provider) {
			texts[key], _ = placeholder.Expand(q.Config.GetFields()[key].GetStringValue(), values, nil)
		}
	}
	maps.DeleteFunc(texts, func(_, text string) bool { return text == "" })
	return texts
}

func (o *operation) addReplay(ctx context.Context, service string, q *donav1.AnalysisQuery) error {
	if rehearse.IsCheck(q) { // it requires running endpoints
		return nil
	}
	records, err := o.Records(ctx, service)
	if err != nil {
		return err
	}
	if reason := cmp.Or(trial.CheckReplayable(o.Plugins, q), o.requireNamed(q)); reason != nil {
		o.warn(fmt.Sprintf("check %s cannot be replayed: %v", q.Name, reason))
	} else {
		evaluate := trial.Replayer(ctx, o.Plugins)
		for _, record := range records.Rollouts {
			o.calls = append(o.calls, func() *donav1.CheckEvaluation { return replay.Rollout(record, q, evaluate) })
		}
	}
	return nil
}

// Records returns the evidence of a service's ended rollouts.
func (s *Service) Records(ctx context.Context, service string) (records *pluginv1.RolloutRecords, err error) {
	err = s.Store.View(ctx, func(tx store.ReadTx) (err error) {
		records, err = s.Rollouts.Records(tx, service)
		return err
	})
	return records, err
}

// Targets returns current uses of an analysis plugin or a command, for an upgrade trial. The
// checks of a template are tried on the variant that serves, with recorded traffic.
func (s *Service) Targets(ctx context.Context, id plugins.ID) (targets []trial.Target, err error) {
	specs, err := usage.Checks(ctx, s.Store, id)
	specs = slices.DeleteFunc(specs, func(spec *donav1.StartRolloutRequest) bool { return runsOnce(spec.Analysis[0]) })
	for _, spec := range specs {
		inputs, err := s.inputs(ctx, spec)
		if err != nil || len(targets) == trial.MaxTargets {
			return targets, err
		}
		if in := inputs[0]; len(in.CanaryAddresses) > 0 || in.recorded != "" {
			expand(in.EvaluateRequest)
			targets = append(targets, trial.AnalysisTarget(in.EvaluateRequest))
		}
	}
	return targets, err
}
