package rollout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/host/release/pages"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/testrun"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/placeholder"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	minRetry = time.Second
	// slack is what a provider gets beyond the query's own timeout, so that its
	// answer about a timeout arrives instead of ours.
	slack = 500 * time.Millisecond
)

// evalKey names one query of one rollout.
type evalKey struct {
	service string
	rollout string
	query   int

	afterPromotion bool // rollout is then a Watch.RunID
}

func (k evalKey) storeKey() string {
	if k.afterPromotion {
		return records.PromotedRunKey(k.service, k.query)
	}
	return runKey(k.service, k.query)
}

// evaluator asks one query, never twice at a time. Guarded by Controller.mu.
type evaluator struct {
	busy    bool
	testing bool      // busy with a check that runs once
	due     time.Time // not asked again before; by this process's monotonic clock

	// The plugin's last state, and whether it contains a secret. Used only while busy.
	state   []byte
	private bool
}

// evaluate starts every query of a live rollout that is due.
func (c *Controller) evaluate(ctx context.Context, service string, r *statev1.Rollout) {
	s, err := stateOf(r)
	if err != nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, q := range s.Plan.Queries {
		if s.due(q, s.LastTick) {
			c.startEvaluation(ctx, evalKey{service: service, rollout: r.GetId(), query: i}, q)
		}
	}
}

// startEvaluation evaluates a query in the background, unless it is too early or the host is too
// busy. The caller holds c.mu.
func (c *Controller) startEvaluation(ctx context.Context, key evalKey, q Query) {
	e := c.evals[key]
	if e == nil {
		e = &evaluator{}
		c.evals[key] = e
	}
	if e.busy || time.Now().Before(e.due) {
		return
	}
	select {
	case c.seats <- struct{}{}:
	default:
		return
	}
	e.busy = true
	c.wg.Go(func() {
		defer func() { <-c.seats }()
		c.ask(ctx, key, q, e)
	})
}

// forget drops the evaluators that are no longer required. By service, live has the ID of the live
// rollout and watched that of the checks after a promotion, or "" where it is not known. A busy
// evaluator finishes, and its result is discarded.
func (c *Controller) forget(live, watched map[string]string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.live.Store(&live)
	for key := range c.evals {
		current := live
		if key.afterPromotion {
			current = watched
		}
		if id, known := current[key.service]; !known || id != "" && id != key.rollout {
			delete(c.evals, key)
		}
	}
}

// ask evaluates a query once if this host wins the claim, and shares the result.
func (c *Controller) ask(ctx context.Context, key evalKey, q Query, e *evaluator) {
	var wait time.Duration
	defer func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		e.busy, e.testing, e.due = false, false, time.Now().Add(wait)
	}()
	req, result, err := c.claim(ctx, key, q, e.state)
	if err != nil {
		c.failed(ctx, "claim query", key.service, err)
	}
	if err != nil || req == nil {
		return
	}
	callCtx, release := ctx, func() {}
	if q.once() {
		callCtx, release = c.holdClaim(ctx, key, q, result)
	}
	call := c.call
	if result.overtime {
		call = c.callWithRecent
	}
	if result.Took, err = call(callCtx, req, q.Timeout); err != nil {
		err = cmp.Or(context.Cause(callCtx), err)
	}
	release()
	if ctx.Err() != nil {
		return
	}
	if err != nil {
		result.Took = Measurement{Verdict: Missing, Detail: why(err), State: req.GetState(), privateState: e.private, failed: true}
	}
	if comparegate.IsCheck(req.GetQuery()) && !result.Took.failed {
		result.summarize(q, req, c.gateReplaced())
	}
	e.state, e.private = result.Took.State, result.Took.privateState
	if wait, err = c.publish(ctx, key, q, result); err != nil {
		c.failed(ctx, "save query result", key.service, err)
	} else if result.final {
		c.again()
	}
}

// stepRequest builds the input that all checks of the current step share.
func (c *Controller) stepRequest(tx store.ReadTx, service string, r *statev1.Rollout, counts *statev1.StepCounts) (_ *pluginv1.EvaluateRequest, err error) {
	plan := planOf(r.GetSpec())
	req := &pluginv1.EvaluateRequest{
		RolloutId: r.GetId(), Service: service, CanaryVariant: plan.Canary, StableVariant: plan.Stable,
		StepIndex: r.GetStepIndex(), StepPercent: plan.Steps[r.GetStepIndex()],
		StepStartedAt: timestamppb.New(time.UnixMilli(r.GetStepStartedUnixMs())),
		Canary:        pluginWindow(callstats.Sum(counts.Canary, counts.LateCanary)), Stable: pluginWindow(callstats.Sum(counts.Stable, counts.LateStable)),
		StepDuration: durationpb.New(plan.duration(int(r.GetStepIndex()))),
	}
	if !running(r) { // before the first step
		req.StepPercent, req.StepStartedAt = 0, timestamppb.New(c.o.WallClock().Add(units.FromMS(r.GetCreatedMs()).Sub(tx.Now())))
	}
	req.Comparison, err = callcounts.LoadComparison(tx, service, r, c.o.WallClock())
	return req, err
}

// pluginWindow converts a histogram for plugins, which get cumulative counts of the buckets that
// are not empty.
func pluginWindow(h *statev1.Histogram) *pluginv1.Window {
	w := &pluginv1.Window{Requests: h.GetRequests(), Errors: h.GetErrors()}
	var sum uint64
	for i, n := range h.GetCounts() {
		if n == 0 {
			continue
		}
		sum += n
		w.UpperUs = append(w.UpperUs, callstats.BucketLow(i+1)-1)
		w.Counts = append(w.Counts, sum)
	}
	return w
}

// request builds the input of one check for the current step. Its query is not expanded yet.
func (c *Controller) request(tx store.ReadTx, key evalKey, r *statev1.Rollout, state []byte) (*pluginv1.EvaluateRequest, error) {
	counts, err := callcounts.LoadCounts(tx, key.service, r)
	if err != nil {
		return nil, err
	}
	traffic, err := callcounts.LoadTraffic(tx, key.service, r, counts, c.o.WallClock())
	if err != nil {
		return nil, err
	}
	req, err := c.stepRequest(tx, key.service, r, counts)
	if err != nil {
		return nil, err
	}
	plan, q := planOf(r.GetSpec()), asked(r.GetSpec(), key.query)
	req.InstanceId, req.Query, req.State = fmt.Sprintf("%s:%d", r.GetId(), key.query), q, state
	if comparegate.IsCheck(q) && r.GetControlSplit() {
		req.StepPercent = verdict.ControlShare / units.PerPercent
	}
	if q.GetProvider() != verdict.SequentialProvider && !comparegate.IsCheck(q) {
		if err := c.addTargets(tx, req, r.GetSpec()); err != nil {
			return nil, err
		}
		if !rehearse.IsCheck(q) {
			if req.Tests, err = testrun.Results(tx, r); err != nil {
				return nil, err
			}
		}
	}
	// Open streams count as served requests, unless they would hide failures.
	if w := req.Canary; q.GetProvider() == verdict.SequentialProvider && (callstats.Rate{Bad: w.Errors, Total: w.Requests}).Value() <= plan.rules().ErrorLimit() {
		w.Requests += traffic.CanaryOpen.Streams()
	}
	return req, nil
}

// addTargets adds what a check requires to send requests of its own to the variants.
func (c *Controller) addTargets(tx store.ReadTx, req *pluginv1.EvaluateRequest, spec *donav1.StartRolloutRequest) error {
	var errs [6]error
	var apart bool
	addresses := func(variant, other string) (list []string, err error) {
		if rehearse.IsCheck(req.Query) {
			list, apart, err = c.variants.ComparableAddresses(tx, req.Service, variant, other)
			return list, err
		}
		return c.variants.Addresses(tx, req.Service, variant)
	}
	req.CanaryAddresses, errs[0] = addresses(req.CanaryVariant, req.StableVariant)
	req.Site, errs[1] = pages.Origin(tx, req.Service, spec.GetRehearsePaths()...)
	req.StableAddresses, errs[2] = addresses(req.StableVariant, req.CanaryVariant)
	req.Rehearsal, errs[3] = c.rehearsalInput(tx, req.Service, spec)
	errs[4] = addOwnAccepted(tx, req)
	if apart && req.Rehearsal != nil { // it would measure the host's distance from each variant
		req.Rehearsal.Accepted = append(req.Rehearsal.Accepted, classify.Slow.String())
	}
	errs[5] = c.addMTLSAddresses(tx, req)
	return cmp.Or(errs[:]...)
}

// expandQuery replaces the placeholders in the query text. A stored query may have unknown ones,
// which its plugin gets as they are.
func (c *Controller) expandQuery(req *pluginv1.EvaluateRequest) {
	req.Query.Query, _ = placeholder.Expand(req.Query.Query, placeholder.Values(req, c.o.WallClock()), nil)
}

// call expands the query and evaluates it, within the query's timeout and slack.
func (c *Controller) call(ctx context.Context, req *pluginv1.EvaluateRequest, timeout time.Duration) (m Measurement, err error) {
	limited, cancel := context.WithTimeout(ctx, timeout+slack)
	defer cancel()
	c.expandQuery(req)
	m, err = c.o.Analyzer.Evaluate(limited, req.GetQuery().GetProvider(), req)
	if err == nil {
		m, err = c.applyAccepted(ctx, req, m)
	}
	verdict := "error"
	if err == nil {
		verdict = strings.ToLower(judged(req.GetQuery(), m).String())
	}
	c.metrics.evaluations.WithLabelValues(verdict).Inc()
	return m, err
}

func judged(q *donav1.AnalysisQuery, m Measurement) Verdict {
	v, _ := planOf(&donav1.StartRolloutRequest{Analysis: []*donav1.AnalysisQuery{q}}).Queries[0].compare(m)
	return v
}

// why names, for people, the reason that nothing was measured.
func why(err error) string {
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return "timeout: the provider did not respond in time"
	case errors.Is(err, ErrProviderAway), errors.Is(err, ErrUnknownProvider):
		return "plugin: " + err.Error()
	default:
		return "no measurement: " + err.Error()
	}
}
