package rollout

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/afterpromotion"
	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Checks with after_promotion are claimed, called and published like those of a step, under keys of
// their own, because the next rollout may run at the same time.

func watchedKey(w afterpromotion.Watch, check *statev1.WatchedCheck) evalKey {
	return evalKey{service: w.Spec.GetService(), rollout: w.RunID(), query: int(check.Query), afterPromotion: true}
}

func watchedQuery(w afterpromotion.Watch, check *statev1.WatchedCheck) Query {
	q := planOf(w.Spec).Queries[check.Query]
	q.interval = afterpromotion.Interval(w.Query(check))
	return q
}

// evaluateAfterPromotion starts the measurements that are due.
func (c *Controller) evaluateAfterPromotion(ctx context.Context, w afterpromotion.Watch) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, check := range w.GetChecks() {
		if !check.Ended {
			c.startEvaluation(ctx, watchedKey(w, check), watchedQuery(w, check))
		}
	}
}

// nextAfterPromotion is nextInStep for a check that has outlasted its rollout.
func (c *Controller) nextAfterPromotion(tx store.ReadTx, key evalKey, run *statev1.QueryRun, local []byte) (*pluginv1.EvaluateRequest, Result, error) {
	w, err := c.variants.PromotionWatch(tx, key.service)
	check := w.Due(key.query, tx.Now())
	if err != nil || w.RunID() != key.rollout || check == nil {
		return nil, Result{}, err
	}
	served := tx.Now().Sub(units.FromMS(w.ServingSinceMs))
	if served < minWindow || !c.mayClaim(run, units.FromMS(check.UntilMs), tx.Now()) {
		return nil, Result{}, nil
	}
	result := Result{Rollout: key.rollout, Began: tx.Now(), Wall: c.o.WallClock(), host: c.o.HostID}
	result.Took.State = run.Result.GetState()
	if run.Result == nil {
		result.Took.State = check.State
	}
	req, err := c.requestAfterPromotion(tx, w, key.query, min(served, w.Period()))
	req.State = c.stateFor(run, result.Took.State, local)
	return req, result, err
}

// requestAfterPromotion builds the input of a check for the period that ends now.
func (c *Controller) requestAfterPromotion(tx store.ReadTx, w afterpromotion.Watch, query int, period time.Duration) (*pluginv1.EvaluateRequest, error) {
	service, plan, wall := w.Spec.GetService(), planOf(w.Spec), c.o.WallClock()
	measured, replaced := w.Variants()
	last := len(plan.Steps) - 1
	canary, canaryErr := callcounts.LoadWindow(tx, service, measured)
	stable, stableErr := callcounts.LoadWindow(tx, service, replaced)
	oldest := wall.Add(-min(period, callcounts.WindowSeconds*time.Second)).Unix()
	req := &pluginv1.EvaluateRequest{
		RolloutId: w.RolloutId, Service: service, CanaryVariant: measured, StableVariant: replaced, AfterPromotion: true,
		InstanceId: fmt.Sprintf("%s:%d", w.RolloutId, query), Query: asked(w.Spec, query),
		StepIndex: uint32(last), StepPercent: 100, StepStartedAt: timestamppb.New(wall.Add(-period)), StepDuration: durationpb.New(plan.duration(last)),
		Canary: pluginWindow(callstats.SumAfter(canary, oldest)), Stable: pluginWindow(callstats.SumAfter(stable, oldest)),
	}
	if comparegate.Selected(w.Spec) { // there is nothing to compare, but a script would fail without it
		req.Comparison = &donav1.Comparison{}
	}
	return req, cmp.Or(canaryErr, stableErr, c.addTargets(tx, req, w.Spec))
}

// checkAfterPromotion evaluates the newest result of a check.
func checkAfterPromotion(tx store.ReadTx, w afterpromotion.Watch, check *statev1.WatchedCheck) (Check, error) {
	key, q := watchedKey(w, check), watchedQuery(w, check)
	run, err := loadRun(tx, key)
	c := q.judge(resultOf(run, tx.Now()), key.rollout, 0, tx.Now())
	if (State{StepStarted: units.FromMS(w.ServingSinceMs)}).tooEarly(q, c, tx.Now()) {
		c = c.with(Missing, "the data may take %s to appear: %s", q.delay, c.Detail)
	}
	return c, err
}

func (actions) ResultsAfterPromotion(tx store.ReadTx, w afterpromotion.Watch) (results []afterpromotion.Result, _ error) {
	for _, check := range w.GetChecks() {
		c, err := checkAfterPromotion(tx, w, check)
		if err != nil {
			return nil, err
		}
		result := c.proto()
		result.AfterPromotion = true
		results = append(results, afterpromotion.Result{AnalysisResult: result, Began: c.Began, Differences: c.namedDifferences()})
	}
	return results, nil
}

// addAfterPromotion replaces the results of the last step in a status with later ones.
func (c *Controller) addAfterPromotion(tx store.ReadTx, service string, r *statev1.Rollout, st *donav1.RolloutStatus) error {
	status, results, err := c.variants.AfterPromotion(tx, service, r)
	st.AfterPromotion = status
	queries := planOf(r.GetSpec()).Queries
	for _, result := range results {
		if i := slices.IndexFunc(queries, func(q Query) bool { return q.Name == result.Name }); i >= 0 {
			st.Analysis[i] = bounded(proto.CloneOf(result), queries[i])
		}
	}
	return err
}
