package rollout_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	smokeTest = `analysis{` + promQuery + `when:WHEN_BEFORE_TRAFFIC timeout_ms:1800000} `
	loadTest  = `analysis{` + promQuery + `when:WHEN_EACH_STEP timeout_ms:1800000} `
	firstStep = "PROGRESSING v2=25 v1=75"
)

// hang makes every evaluation run until finish is called.
func (r *rig) hang() (finish func(rollout.Verdict)) {
	r.analyzer.block = make(chan struct{})
	return func(v rollout.Verdict) {
		r.analyzer.say("q", rollout.Measurement{Verdict: v, Detail: "the script's output"})
		r.analyzer.block <- struct{}{}
		synctest.Wait()
	}
}

func (r *rig) wantRuns(started, running int) {
	r.t.Helper()
	r.analyzer.mu.Lock()
	defer r.analyzer.mu.Unlock()
	if a := r.analyzer; len(a.asked) != started || a.inside != running || a.most > 1 {
		r.t.Fatalf("%d runs, %d running, up to %d concurrently; want %d and %d", len(a.asked), a.inside, a.most, started, running)
	}
}

// secondHost runs another controller until the test ends.
func (r *rig) secondHost(st store.Store) {
	c := rollout.New(rollout.Options{Store: st, Service: r.plane, Audit: r.log, Analyzer: r.analyzer, HostID: "h2"})
	go func() { _ = c.Run(r.ctx) }() // always nil
	synctest.Wait()
}

func TestBeforeTraffic(t *testing.T) {
	withRig(t, "passes after 29 minutes", func(r *rig) {
		finish := r.hang()
		r.secondHost(r.store)
		r.up("v1", "b")
		r.up("v1", "c")
		r.begin(smokeTest + "abort_on_deadline:true min_capacity_percent:60 steps:[60,100]")
		r.wait(5)
		r.wantRuns(0, 0) // it lacks capacity
		r.up("v2", "b")
		r.failing("c", false)
		r.wait(29 * 60)
		r.wantBecause(pending, "q (running on host")
		r.wantRuns(1, 1)
		if since := r.status().Analysis[0].RunningSinceUnix; since != time.Now().Unix()-29*60+1 {
			r.t.Errorf("running since %d at %d", since, time.Now().Unix())
		}
		if req := r.analyzer.asked[0]; len(req.CanaryAddresses) != 2 || len(req.StableAddresses) != 3 || req.StepPercent != 0 {
			r.t.Errorf("request %v", req)
		}
		finish(rollout.Pass)
		r.healthy(22)
		r.want(promoted)
		r.wantRuns(1, 0)
	})
	withRig(t, "fails while stable is down", func(r *rig) {
		finish := r.hang()
		r.begin(smokeTest)
		r.down("v1", "eu", session.Goodbye)
		r.wait(3)
		r.want(pending) // no failover
		if c := r.snapshot(); c.Weights[0].Standby || len(c.GetLastResort().GetVariants()) > 0 {
			r.t.Errorf("clients may use the canary: %v", c)
		}
		finish(rollout.Breach)
		r.wait(10)
		r.wantBecause(rolledBack, "the script's output")
		if chain := r.chain(); !slices.ContainsFunc(chain, func(e entry) bool { return e.Kind == "rollout.rollback" && len(e.Evidence) > 0 }) {
			r.t.Errorf("no evidence in %v", chain)
		}
	})
	withRig(t, "inconclusive", func(r *rig) {
		r.analyzer.errs["q"] = errors.New("no route")
		r.begin(smokeTest + "progress_deadline_seconds:60")
		r.wait(100)
		r.wantRuns(5, 0) // 5, 10, 20 and 40 s apart
		r.wantBecause(pending, "no route")
		r.wantAlarms(1)
	})
	withRig(t, "failure limit", func(r *rig) {
		r.analyzer.say("q", rollout.Measurement{Verdict: rollout.Breach})
		r.begin(strings.Replace(smokeTest, "}", " failure_limit:2}", 1))
		r.wait(30)
		r.want(rolledBack)
		r.wantRuns(3, 0)
	})
	withRig(t, "skipped", func(r *rig) {
		r.hang()
		r.begin(smokeTest)
		r.wait(3)
		r.do("PROMOTE_STEP")
		r.healthy(22)
		r.want(promoted)
		r.wantRuns(1, 0)
		if a := r.status().Analysis[0]; !strings.Contains(a.Detail, "skipped") {
			r.t.Errorf("%v", a)
		}
	})
}

// partitioned is a store that can become unreachable.
type partitioned struct {
	store.Store
	cut atomic.Bool
}

func (p *partitioned) Update(ctx context.Context, d store.Durability, fn func(store.Tx) error) error {
	if p.cut.Load() {
		return errors.New("unreachable")
	}
	return p.Store.Update(ctx, d, fn)
}

func TestEachStep(t *testing.T) {
	withRig(t, "every step waits for its own run", func(r *rig) {
		finish := r.hang()
		r.begin(loadTest + "progress_deadline_seconds:20 abort_on_deadline:true")
		r.healthy(60)
		r.wantBecause(firstStep, "running on host h1")
		finish(rollout.Pass)
		r.healthy(3)
		r.wantRuns(2, 1)
		finish(rollout.Pass)
		r.want("PROGRESSING v2=100")
		r.healthy(9)
		r.want(promoted)
		r.wantRuns(2, 0)
	})
	withRig(t, "cancelled", func(r *rig) {
		r.hang()
		r.secondHost(r.store)
		r.begin(loadTest)
		r.healthy(3)
		r.do("PROMOTE_STEP")
		r.healthy(10)
		r.wantRuns(2, 1)
		r.do("ABORT")
		r.wait(2)
		r.wantRuns(2, 0)
		if a := r.status().Analysis[0]; a.RunningSinceUnix != 0 {
			r.t.Errorf("%v", a)
		}
	})
	withRig(t, "its host is lost", func(r *rig) {
		finish := r.hang()
		r.stop()
		link := &partitioned{Store: r.store}
		r.secondHost(link)
		r.begin(loadTest)
		r.healthy(60)
		r.run1()
		link.cut.Store(true)
		r.healthy(20)
		r.wantRuns(2, 1)
		r.wantBecause(firstStep, "running on host h1")
		finish(rollout.Breach)
		r.want(rolledBack)
	})
}

func TestAdvisoryChecksNeverDecide(t *testing.T) {
	for _, when := range []string{"WHEN_UNSPECIFIED", "WHEN_EACH_STEP", "WHEN_BEFORE_TRAFFIC"} {
		for _, c := range []struct {
			name, recorded string
			prepare        func(r *rig)
		}{
			{"breach", "q: BREACH", func(r *rig) { r.analyzer.say("q", rollout.Measurement{Verdict: rollout.Breach}) }},
			{"hang", "q: MISSING", func(r *rig) { r.hang() }},
			{"plugin down", "q: MISSING", func(r *rig) {
				r.analyzer.check["prometheus"], r.analyzer.errs["q"] = rollout.ErrProviderAway, rollout.ErrProviderAway
			}},
		} {
			withRig(t, when+"/"+c.name, func(r *rig) {
				c.prepare(r)
				r.begin(`analysis{` + promQuery + `advisory:true when:` + when + `}`)
				r.want(firstStep)
				r.healthy(20)
				r.want(promoted)
				chain := r.chain()
				if a, last := r.status().Analysis[0], chain[len(chain)-1]; !a.Advisory || a.Verdict == donav1.Verdict_VERDICT_PASS || !strings.HasPrefix(last.Detail["advisory"], c.recorded) {
					r.t.Errorf("status %v, audit entry %v", a, last)
				}
			})
		}
	}
}

// trials records the queries of preflights.
type trials struct {
	*fakeAnalyzer
	queries chan string
}

func (a trials) Preflight(_ context.Context, _ string, req *pluginv1.EvaluateRequest) error {
	a.queries <- req.Query.Query
	return nil
}

func TestPreflightStartsNoTest(t *testing.T) {
	withRig(t, "", func(r *rig) {
		a := trials{r.analyzer, make(chan string, 3)}
		a.check["k6"] = nil
		c := rollout.New(rollout.Options{Store: r.store, Service: r.plane, Audit: r.log, Analyzer: a})
		_, err := c.Prepare(r.ctx, requestWith(r.t, `analysis{name:"a" provider:"k6" when:WHEN_EACH_STEP} analysis{name:"b" provider:"k6" query:"{{canary}}[{{elapsed}}]"}`))
		if err != nil || len(a.queries) != 1 || <-a.queries != "v2[60s]" {
			r.t.Errorf("error %v, %d more trials", err, len(a.queries))
		}
	})
}

func TestPlaceholdersReachTheProviderExpanded(t *testing.T) {
	withRig(t, "", func(r *rig) {
		r.begin(`analysis{` + promQuery + `}`)
		// Start rejects the unknown name, but a stored record may have it.
		r.editRecord(func(record *statev1.Rollout) {
			record.Spec.Analysis[0].Query = "{{service}} {{canary}} {{stable}} {{elapsed}} {{step_seconds}} {{canary_address}} {{own}}"
		})
		r.wait(3)
		r.analyzer.mu.Lock()
		defer r.analyzer.mu.Unlock()
		for i, req := range r.analyzer.asked[:3] {
			if want := fmt.Sprintf("checkout v2 v1 %ds 10 127.0.0.1:1 {{own}}", i+1); req.Query.Query != want {
				r.t.Errorf("got %q, want %q", req.Query.Query, want)
			}
		}
	})
}
