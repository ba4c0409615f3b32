package rollout

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/dodona-project/dodona/host/internal/text"
	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/releasetests"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Hosts claim each evaluation in the store and publish its result there. A backend
// therefore sees one request per interval, and all hosts decide on the same evidence.

const (
	// promptRetries is how many consecutive failures are retried without backoff.
	promptRetries = 3
	maxBackoff    = 30 * time.Second
	// tickJitter keeps a tick that is slightly early from postponing an evaluation.
	tickJitter = 250 * time.Millisecond
)

func runKey(service string, query int) string {
	return records.RunKey(service, query)
}

func loadRun(tx store.ReadTx, key evalKey) (*statev1.QueryRun, error) {
	run := new(statev1.QueryRun)
	if _, err := store.Load(tx, key.storeKey(), run); err != nil || run.RolloutId != key.rollout {
		return &statev1.QueryRun{RolloutId: key.rollout}, err
	}
	return run, nil
}

// loadResults returns the newest result of each query.
func loadResults(tx store.ReadTx, service string, r *statev1.Rollout) ([]Result, error) {
	results := make([]Result, len(r.GetSpec().GetAnalysis()))
	for i := range results {
		run, err := loadRun(tx, evalKey{service: service, rollout: r.GetId(), query: i})
		if err != nil {
			return nil, err
		}
		results[i] = resultOf(run, tx.Now())
	}
	return results, nil
}

func resultOf(run *statev1.QueryRun, now time.Time) (r Result) {
	if m := run.Result; m != nil {
		r = Result{
			Rollout: run.RolloutId, Step: int(m.StepIndex), Began: units.FromMS(m.BeganMs), Wall: units.FromMS(m.BeganUnixMs), host: m.HostId, values: m.Values,
			summary: m.Assessment,
			Took: Measurement{
				Verdict: Verdict(m.Verdict), Value: m.Value, HasValue: m.HasValue, Detail: m.Detail, Evidence: m.Evidence,
				State: m.State, Plugin: m.Plugin, Version: m.Version, Digest: m.Digest, Differences: m.Differences,
			},
		}
	}
	if units.ToMS(now) < run.DueMs {
		r.runningSince, r.runningOn = units.FromMS(run.RunningUnixMs), run.Owner
	}
	return r
}

// owns reports whether this host still has the claim under which it began a result.
func (c *Controller) owns(run *statev1.QueryRun, claimed Result) bool {
	return run.Owner == c.o.HostID && run.ClaimedMs == units.ToMS(claimed.Began)
}

// stored returns the record that replaces last, which may be nil.
func (r Result) stored(last *statev1.QueryResult) *statev1.QueryResult {
	m := r.Took
	if len(m.State) > keptState || m.privateState {
		m.State = nil
	}
	return &statev1.QueryResult{
		HostId: r.host, StepIndex: uint32(r.Step), BeganMs: units.ToMS(r.Began), BeganUnixMs: units.ToMS(r.Wall),
		Verdict: donav1.Verdict(m.Verdict), Value: m.Value, HasValue: m.HasValue, Detail: text.Line(m.Detail), Evidence: m.Evidence,
		State: m.State, Plugin: m.Plugin, Version: m.Version, Digest: m.Digest, Values: r.extendRange(last), Assessment: r.summary,
		Differences: m.Differences,
	}
}

// mayClaim reports whether it is this host's turn. A host that measured successfully
// goes first. One that failed goes last, because the cause may be its own settings.
// The final measurement of a step does not wait for the query's interval.
func (c *Controller) mayClaim(run *statev1.QueryRun, timeUp, now time.Time) bool {
	due := units.FromMS(run.DueMs)
	if run.ClaimedMs < units.ToMS(timeUp) {
		due = units.FromMS(min(run.DueMs, max(run.EarliestMs, units.ToMS(timeUp))))
	}
	switch mine := run.Owner == c.o.HostID; {
	case units.ToMS(now) < run.ClaimedMs: // the store's clock was set back
		return true
	case mine && run.Failures > 0:
		due = due.Add(c.o.Tick)
	case !mine && run.Failures == 0:
		due = due.Add(2 * c.o.Tick)
	}
	return !now.Before(due)
}

// claim reserves the next evaluation. The request is nil if there is nothing for this
// host to do. local is the plugin state that this host could not store.
func (c *Controller) claim(ctx context.Context, key evalKey, q Query, local []byte) (req *pluginv1.EvaluateRequest, result Result, err error) {
	var unavailable error
	if a, ok := c.o.Analyzer.(availability); ok {
		unavailable = a.Available(q.Provider)
	}
	var run *statev1.QueryRun
	// Read separately from the claim, which would conflict with every tick and report.
	err = c.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		req = nil
		if run, err = loadRun(tx, key); err != nil {
			return err
		}
		if key.afterPromotion {
			req, result, err = c.nextAfterPromotion(tx, key, run, local)
		} else {
			req, result, err = c.nextInStep(tx, key, q, run, local)
		}
		return err
	})
	if err != nil || req == nil || q.once() && !c.reserveTest(key, q) {
		return nil, result, err
	}
	won := false
	err = c.o.Store.Update(ctx, store.Soft, func(tx store.Tx) error {
		won = false
		next, err := loadRun(tx, key)
		if err != nil || next.ClaimedMs != run.ClaimedMs || next.DueMs != run.DueMs {
			return err
		}
		if next.Result == nil { // do not recreate the record of a rollout that just ended
			if current, err := c.isCurrent(tx, key); err != nil || !current {
				return err
			}
		}
		switch last := next.Result; {
		case unavailable == nil:
			won = true
			next.Owner, next.ClaimedMs, next.DueMs = c.o.HostID, units.ToMS(result.Began), units.ToMS(tx.Now().Add(q.Timeout+slack+minRetry))
			if q.once() {
				next.DueMs, next.RunningUnixMs = units.ToMS(tx.Now().Add(claimTTL)), units.ToMS(result.Wall)
			}
			next.EarliestMs = next.DueMs
		case last.GetHostId() == c.o.HostID || tx.Now().Sub(units.FromMS(last.GetBeganMs())) > q.fresh() && tx.Now().Sub(units.FromMS(next.DueMs)) > 3*c.o.Tick:
			// No host is measuring: report why, and leave the claim open.
			result.Took.Verdict, result.Took.Detail = Missing, "plugin: "+c.unavailable(q.Provider, unavailable)
			next.Result = result.stored(last)
		default:
			return nil
		}
		return store.Save(tx, key.storeKey(), next)
	})
	if !won {
		req = nil
	}
	return req, result, err
}

// nextInStep returns the request of a live rollout's query and the start of its result. The request
// is nil unless the query is due on this host.
func (c *Controller) nextInStep(tx store.ReadTx, key evalKey, q Query, run *statev1.QueryRun, local []byte) (req *pluginv1.EvaluateRequest, result Result, err error) {
	var r statev1.Rollout
	if _, err := store.Load(tx, records.Key(key.service), &r); err != nil || r.GetId() != key.rollout || !phaseOf(r.GetState()).Live() {
		return nil, result, err
	}
	s, err := stateOf(&r)
	if q.once() {
		s.timeUp = time.Time{} // it has no final measurement
	}
	if err != nil || !s.due(q, tx.Now()) {
		return nil, result, err
	}
	if s.settled(q, resultOf(run, tx.Now())) || !c.mayClaim(run, s.timeUp, tx.Now()) {
		return nil, result, nil
	}
	if tests, err := c.Tests().Progress(tx, &r); err != nil || q.awaitsTests(tests) {
		return nil, result, err
	}
	state := run.Result.GetState()
	if kept := r.GetAnalysisState(); run.Result == nil && key.query < len(kept) {
		state = kept[key.query] // from a host that does not share results
	}
	result = Result{Rollout: r.GetId(), Step: int(r.GetStepIndex()), Began: tx.Now(), Wall: c.o.WallClock(), host: c.o.HostID}
	result.final = q.once() || run.ClaimedMs < units.ToMS(s.timeUp)
	if q.delay > 0 {
		result.settles = s.StepStarted.Add(q.delay)
	}
	result.Took.State, result.overtime = state, !s.timeUp.IsZero()
	req, err = c.request(tx, key, &r, c.stateFor(run, state, local))
	if q.once() && c.variants.Fleet != nil && len(req.GetCanaryAddresses()) == 0 {
		req = nil // a test that loops over no address would pass
	}
	return req, result, err
}

// stateFor returns a plugin's stored state, or else the one that this host could not store.
func (c *Controller) stateFor(run *statev1.QueryRun, stored, local []byte) []byte {
	if len(stored) == 0 && run.Owner == c.o.HostID {
		return local
	}
	return stored
}

// isCurrent reports whether the rollout or watch that a query belongs to is still running.
func (c *Controller) isCurrent(tx store.ReadTx, key evalKey) (bool, error) {
	if key.afterPromotion {
		w, err := c.variants.PromotionWatch(tx, key.service)
		return w.RunID() == key.rollout, err
	}
	var r statev1.Rollout
	_, err := store.Load(tx, records.Key(key.service), &r)
	return r.GetId() == key.rollout && phaseOf(r.GetState()).Live(), err
}

func (c *Controller) unavailable(provider string, cause error) string {
	if errors.Is(cause, ErrUnknownProvider) {
		return fmt.Sprintf("%q is not installed on host %s", provider, c.o.HostID)
	}
	return fmt.Sprintf("%q is unavailable on host %s: %v", provider, c.o.HostID, cause)
}

// publish stores a result and returns the shortest time until the next evaluation.
func (c *Controller) publish(ctx context.Context, key evalKey, q Query, result Result) (wait time.Duration, err error) {
	err = c.o.Store.Update(ctx, store.Soft, func(tx store.Tx) error {
		run, err := loadRun(tx, key)
		if err != nil || !c.owns(run, result) {
			return err // the claim expired or the rollout ended
		}
		if run.Failures++; q.once() && q.conclusive(result.Took) || !q.once() && !result.Took.failed {
			run.Failures = 0
		}
		wait = result.Took.RetryAfter
		run.RunningUnixMs = 0
		if q.Provider == releasetests.Provider { // a backoff would delay the verdict on the next report
			wait = stopTime
		} else if q.once() && run.Failures > 0 {
			wait = max(wait, min(maxTestBackoff, stopTime<<min(run.Failures-1, 5)))
		} else if run.Failures > promptRetries {
			wait = max(wait, min(maxBackoff, max(minRetry, q.interval)<<min(run.Failures-promptRetries, 5)))
		}
		regular := max(wait, minRetry, q.interval-tickJitter-max(0, tx.Now().Sub(result.Began)))
		run.Result, run.EarliestMs, run.DueMs = result.stored(run.Result), units.ToMS(tx.Now().Add(wait)), units.ToMS(tx.Now().Add(regular))
		return store.Save(tx, key.storeKey(), run)
	})
	return wait, err
}
