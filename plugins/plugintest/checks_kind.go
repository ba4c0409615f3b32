package plugintest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/routing/plan"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/analysis"
	"github.com/dodona-project/dodona/plugins/probe"
	"github.com/dodona-project/dodona/plugins/strategy"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// checkPlan has plans made for random candidates, each by two processes and with
// the candidates in another order.
func checkPlan(ctx context.Context, r *run) error {
	first, err := r.caller(ctx, r.talking)
	if err != nil {
		return err
	}
	second, err := r.caller(ctx, r.talking)
	if err != nil {
		return err
	}
	compile := func(c *caller, req *pluginv1.CompileRequest) (strategy.Result, error) {
		call, cancel := context.WithTimeout(ctx, callWait)
		defer cancel()
		// The peer's address may be part of the configuration, and differs.
		return strategy.New(c).CompileWith(call, c.id.Name, first.config, req)
	}
	for i, n := range []int{1, 2, 3, 7, 50, 400} {
		req := candidates(n, uint64(i+1))
		want, err := compile(first, req)
		if err != nil {
			return broke("use only the request's candidates and groups, keep at least one weight above zero, and set only the algorithm's own fields; see Plans in docs/plugins/protocol.md",
				"a plan for %d candidates: %v", n, short(err))
		}
		turned := proto.CloneOf(req)
		rand.New(rand.NewPCG(1, uint64(n))).Shuffle(n, func(a, b int) {
			turned.Candidates[a], turned.Candidates[b] = turned.Candidates[b], turned.Candidates[a]
		})
		for _, try := range []struct {
			what string
			by   *caller
			req  *pluginv1.CompileRequest
		}{
			{"on a repeated call,", first, req}, {"in another process", second, req},
			{"with the candidates in another order", first, turned},
		} {
			got, err := compile(try.by, try.req)
			if err != nil || !proto.Equal(got.Plan, want.Plan) || got.RefreshAfter != want.RefreshAfter {
				return broke("make plans deterministic: use the request's seed, sort candidates and keep no state between calls; hosts that share a store must produce the same plan",
					"%d candidates, %s: %s (%v), previously %s", n, try.what, oneLine(got.Plan), err, oneLine(want.Plan))
			}
		}
	}
	r.warning = excludedCanary(func(req *pluginv1.CompileRequest) (strategy.Result, error) { return compile(first, req) })
	return nil
}

// excludedCanary makes each endpoint of an idle service the only one of a new variant, and
// describes the first plan that gives it no traffic. It is empty if there is none.
func excludedCanary(compile func(*pluginv1.CompileRequest) (strategy.Result, error)) string {
	const size = 6
	for i := range size {
		req := candidates(size, 1)
		for _, c := range req.Candidates {
			c.Variant, c.Active, c.Utilization = "v1", 0, 0
		}
		canary := req.Candidates[i]
		canary.Variant = "v2"
		result, err := compile(req)
		endpoint := &donav1.Endpoint{Id: canary.Id, Variant: canary.Variant, Zone: canary.Group, LbWeight: canary.Weight}
		if err == nil && !plan.Selects(result.Plan, endpoint) {
			return fmt.Sprintf("the plan gives no traffic to a variant whose only endpoint is in zone %s, so its rollout would wait; "+
				"keep a weight above zero for one candidate of each variant", canary.Group)
		}
	}
	return ""
}

// checkNoLateSuccess checks an unresponsive endpoint, and then a closed port.
func checkNoLateSuccess(ctx context.Context, r *run) error {
	c, err := r.caller(ctx, silent)
	if err != nil {
		return err
	}
	if _, err := c.checkUnresponsive(ctx, time.Second); err != nil {
		if !c.hasMinimumTimeout(ctx) {
			return err
		}
		r.warning = fmt.Sprintf("the probe is late with a timeout of 1s, as drivers that count whole seconds are; give its checks a timeout of %v or more", driverTimeout)
	}
	if succeedsOnClosedPort(ctx, c.session) {
		r.warning = strings.TrimSuffix("the probe reported SUCCESS for a closed port, so it would keep a dead endpoint in service; "+
			"look for a missing await or an ignored error; "+r.warning, "; ")
	}
	return nil
}

// checkUnresponsive requires a valid response on time, and returns it with the time it took.
func (c *caller) checkUnresponsive(ctx context.Context, timeout time.Duration) (timedObservation, error) {
	do := c.target.advice().timeout + "; return SUCCESS only for an observed success"
	var bad error
	// One that only looks late, because the machine is busy, is not late twice.
	for range 3 {
		began := time.Now()
		o, err := probe.New(c).Check(ctx, c.id.Name, c.config, c.endpoint(timeout))
		took := time.Since(began).Round(time.Millisecond)
		var answer *plugins.AnswerError
		switch {
		case errors.As(err, &answer):
			bad = broke(do, "unresponsive endpoint, timeout %v: %v", timeout, err)
		case o.Result == controlplanev1.HealthObservation_RESULT_SUCCESS && took >= timeout:
			bad = broke(do, "an unresponsive endpoint was reported as SUCCESS after %v, past the %v timeout", took, timeout)
		case took > timeout+probe.Slack || err != nil && broken(err):
			bad = broke("respond within the request timeout plus one second; "+c.target.advice().timeout, "unresponsive endpoint, timeout %v: after %v got %v", timeout, took, orNil(err))
		default:
			return timedObservation{o, took}, nil
		}
	}
	return timedObservation{}, bad
}

type timedObservation struct {
	probe.Observation
	took time.Duration
}

// driverTimeout is the shortest timeout of drivers that count whole seconds, such as libpq.
const driverTimeout = 2 * time.Second

// hasMinimumTimeout reports whether the probe follows timeouts from driverTimeout up. With a long
// timeout it must wait longer than driverTimeout allows, so no fixed wait satisfies both calls.
func (c *caller) hasMinimumTimeout(ctx context.Context) bool {
	const failed = controlplanev1.HealthObservation_RESULT_FAILURE
	if o, err := c.checkUnresponsive(ctx, driverTimeout); err != nil || o.Result != failed {
		return false
	}
	o, err := c.checkUnresponsive(ctx, 5*time.Second)
	return err == nil && o.Result == failed && o.took > driverTimeout+probe.Slack
}

// succeedsOnClosedPort is false if the call fails in any way, because it only decides a warning.
func succeedsOnClosedPort(ctx context.Context, s *session) bool {
	closed, err := absent()
	if err != nil {
		return false
	}
	c, err := s.caller(s.target.config, closed)
	if err != nil {
		return false
	}
	o, _ := probe.New(c).Check(ctx, c.id.Name, c.config, c.endpoint(driverTimeout))
	return o.Result == controlplanev1.HealthObservation_RESULT_SUCCESS
}

// checkNoDataNoPass asks when there is nothing to measure.
func checkNoDataNoPass(ctx context.Context, r *run) error {
	do := "return " + r.target.advice().noData + " or VERDICT_MISSING when there is no data (no requests, server or rows, or NaN); a canary without traffic must not pass"
	nothing := r.target.noData
	if nothing == "" {
		nothing = r.target.config
	}
	for _, away := range []struct {
		what  string
		serve func() (*peer, error)
	}{{"an unreachable server", absent}, {"an unresponsive server", silent}} {
		p, err := away.serve()
		if err != nil {
			return err
		}
		r.open = append(r.open, p.close)
		s, err := r.start(ctx)
		if err != nil {
			return err
		}
		c, err := s.caller(nothing, p)
		if err != nil {
			return err
		}
		for what, change := range map[string]func(*pluginv1.EvaluateRequest){
			"windows without requests": func(q *pluginv1.EvaluateRequest) { q.Canary, q.Stable = &pluginv1.Window{}, &pluginv1.Window{} },
			"no windows":               func(q *pluginv1.EvaluateRequest) { q.Canary, q.Stable = nil, nil },
			"no canary traffic":        func(q *pluginv1.EvaluateRequest) { q.Canary = &pluginv1.Window{} },
		} {
			req := c.query()
			req.Query.TimeoutMs = 300
			req.Query.MinValue, req.Query.HasMinValue = -1e9, true
			change(req)
			call, cancel := context.WithTimeout(ctx, analysisWait)
			m, err := analysis.New(c).Evaluate(call, c.id.Name, req)
			cancel()
			var answer *plugins.AnswerError
			var refused *plugins.ConfigError
			switch {
			case errors.As(err, &refused):
				return refusedConfig(err)
			case errors.As(err, &answer):
				return broke(do, "%s and %s: %v", away.what, what, err)
			case err == nil && m.Verdict == donav1.Verdict_VERDICT_PASS:
				return broke(do, "%s and %s: PASS, %q", away.what, what, m.Detail)
			}
		}
		if err := c.alive(); err != nil {
			return broke(do, "with %s %v", away.what, err)
		}
	}
	return nil
}

// analysisWait is longer than the timeout that the queries have, and bounds those
// that look at no timeout.
const analysisWait = 2 * time.Second
