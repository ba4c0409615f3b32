package recipes

import (
	"cmp"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/testwait"
	"github.com/dodona-project/dodona/host/plugins/evaluation"
	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	"github.com/dodona-project/dodona/plugins/trial"
	"github.com/dodona-project/dodona/plugins/trial/replay"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// rollout has one step of the default duration, which only the recipe decides.
func (r recipe) rollout(canary string) *donav1.StartRolloutRequest {
	return &donav1.StartRolloutRequest{Service: canary, CanaryVariant: canary, StableVariant: "v1", Steps: []uint32{100}, StepSeconds: 30, NoTraffic: true,
		Analysis: []*donav1.AnalysisQuery{proto.CloneOf(r.query)}}
}

// An application has the current error ratios of three canaries. One pod of "bad" starts to fail
// 5 s before the step ends, and "silent" stops reporting 10 s before.
type application struct{ began atomic.Pointer[time.Time] }

// samples formats a variant, a pod and a ratio per line. The backend adds the time.
func (a *application) samples(format string) string {
	age, ratio := time.Since(*cmp.Or(a.began.Load(), new(time.Now()))), 0.0
	if age > 25*time.Second {
		ratio = 0.9
	}
	lines := fmt.Sprintf(strings.Repeat(format+"\n", 4), "good", "a", 0, "good", "b", 0.01, "bad", "a", 0, "bad", "b", ratio)
	if age < 20*time.Second {
		lines += fmt.Sprintf(format+"\n", "silent", "a", 0)
	}
	return lines
}

func (a *application) push(t *testing.T, url, format string) {
	push(t, url, func() string { return a.samples(format) })
}

// push sends samples every 10 s, as an agent does.
func push(t *testing.T, url string, samples func() string) {
	var agent sync.WaitGroup
	t.Cleanup(agent.Wait)
	agent.Go(func() {
		for t.Context().Err() == nil {
			if err := send(http.MethodPost, url, samples()); err != nil {
				t.Error(err)
			}
			select {
			case <-t.Context().Done():
			case <-time.After(10 * time.Second):
			}
		}
	})
}

// running gives every variant an endpoint.
type running struct{ rollout.Service }

func (running) LegalEndpoints(store.ReadTx, string, string) (int, error) { return 1, nil }
func (running) Exists(store.ReadTx, string) (bool, error)                { return true, nil }

// expectOutcomes runs rollouts in real time.
func (r recipe) expectOutcomes(outcomes map[*donav1.StartRolloutRequest]string) *evaluation.Service {
	t, st, log := r.t, embedded.OpenMemory(embedded.Options{}), audit.New("example.org")
	c := rollout.New(rollout.Options{Store: st, Service: running{service.New(st, log, "test")}, Audit: log, Analyzer: rollout.OverPlugins(r.provider, r.provider.OwnVerdict)})
	var controller sync.WaitGroup
	t.Cleanup(func() { controller.Wait(); _ = st.Close() })
	controller.Go(func() { _ = c.Run(t.Context()) })
	for spec := range outcomes {
		must(t, c.Start(t.Context(), "test", spec))
	}
	time.Sleep(time.Duration(30+r.query.DelaySeconds) * time.Second)
	for spec, outcome := range outcomes {
		testwait.Eventually(t, func() error {
			return st.View(t.Context(), func(tx store.ReadTx) error {
				status, err := c.Status(tx, spec.Service)
				if err == nil && status.State.String() != "STATE_"+outcome {
					err = fmt.Errorf("%s is %s: %s", spec.Service, status.State, status.Reason)
				}
				return err
			})
		})
	}
	return &evaluation.Service{Store: st, Rollouts: c, Plugins: r.plugins, Analyses: r.plugins}
}

// rollOut releases the application's canaries, and then replays the bad one.
func (r recipe) rollOut(app *application) {
	t := r.t
	app.began.Store(new(time.Now()))
	checks := r.expectOutcomes(map[*donav1.StartRolloutRequest]string{r.rollout("bad"): "ROLLED_BACK", r.rollout("good"): "PROMOTED", r.rollout("silent"): "HOLDING"})
	dryRun, err := checks.Evaluate(t.Context(), "test", []*donav1.StartRolloutRequest{r.rollout("silent")}, &donav1.EvaluateChecksRequest{})
	if err != nil || dryRun.Results[0].Verdict != donav1.Verdict_VERDICT_MISSING {
		t.Errorf("dry run after the data stopped: %v, %v", dryRun, err)
	}
	records, err := checks.Records(t.Context(), "bad")
	must(t, err)
	record := records.Rollouts[0]
	if got := replay.Rollout(record, r.query, trial.Replayer(t.Context(), r.plugins)); got.Verdict != donav1.Verdict_VERDICT_BREACH {
		t.Errorf("replay: %v", got)
	}
	record.Steps[0].Request.ReplayUntil = timestamppb.New(app.began.Load().Add(20 * time.Second))
	if got := replay.Rollout(record, r.query, trial.Replayer(t.Context(), r.plugins)); got.Verdict != donav1.Verdict_VERDICT_PASS {
		t.Errorf("replay of the time before the fault: %v", got)
	}
}
