package rollouts

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/e2e/ledger"
	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// webhook is an analysis receiver whose behavior the test selects.
type webhook struct {
	*httptest.Server
	behavior atomic.Pointer[string]
	token    atomic.Pointer[string] // the last Authorization header
}

func startWebhook(t *testing.T) *webhook {
	hook := &webhook{}
	hook.set("good")
	release := make(chan struct{})
	hook.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		token := r.Header.Get("Authorization")
		hook.token.Store(&token)
		text, _ := io.ReadAll(r.Body)
		var q struct {
			Rollout string
			Step    struct{ Index uint32 }
		}
		if err := json.Unmarshal(text, &q); err != nil {
			t.Errorf("called with %q: %v", text, err)
		}
		answer := map[string]any{"version": 1, "rollout": q.Rollout, "step": q.Step.Index, "verdict": "pass"}
		switch *hook.behavior.Load() {
		case "bad":
			answer["verdict"], answer["detail"] = "breach", "carts are lost"
		case "silent":
			select {
			case <-release:
			case <-r.Context().Done():
			}
			return
		case "late":
			select {
			case <-release:
			case <-time.After(2 * time.Second): // the query times out after 500 ms
			}
		case "pass for another step":
			answer["step"] = q.Step.Index + 1
		case "breach for another step":
			answer["step"], answer["verdict"] = q.Step.Index+1, "breach"
		case "contradictory":
			answer["value"] = 99
		}
		_ = json.NewEncoder(w).Encode(answer)
	}))
	t.Cleanup(func() { close(release); hook.Close() })
	return hook
}

func (hook *webhook) set(behavior string) { hook.behavior.Store(&behavior) }

// query returns an analysis query for this receiver.
func (hook *webhook) query(t *testing.T) *donav1.AnalysisQuery {
	return &donav1.AnalysisQuery{Name: "latency", Provider: "webhook", MaxValue: 50, TimeoutMs: 500,
		Config: workload.Struct(t, map[string]any{"url": hook.URL + "/judge", "headers": map[string]any{"Authorization": "WEBHOOK_TOKEN"}})}
}

const secret = "Bearer 0123456789"

// allowWebhook lets the plugin call the receiver, and gives it the secret.
func allowWebhook(h *systest.Host, hook *webhook) {
	h.Configure(fmt.Sprintf("plugins:\n  analysis:\n    webhook:\n      servers: [{url: %q}]\n      env:\n        WEBHOOK_TOKEN: %s\n", hook.URL, secret))
}

// With each built-in provider as the only gate, a healthy canary is promoted, and one
// that degrades in its second step is rolled back.
func TestProviders(t *testing.T) {
	systest.Long(t)
	for _, provider := range []string{"prometheus pair", "sequential", "webhook"} {
		for _, healthy := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s, healthy %v", provider, healthy), func(t *testing.T) {
				t.Parallel()
				h := systest.NewHost(t)
				var failing atomic.Bool
				req := &donav1.StartRolloutRequest{Steps: []uint32{30, 60, 100}, StepSeconds: 1, MaxErrorPercent: 100, MinRequests: 1}
				var query *donav1.AnalysisQuery
				degrade := func(*workload.Canary) { failing.Store(true) }
				switch provider {
				case "prometheus pair":
					server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
						result := fmt.Sprintf(`[{"metric":{},"value":[%d,"20"]}]`, time.Now().Unix())
						if r.FormValue("query") == "failed" && !failing.Load() {
							result = "[]" // a healthy service has no error series
						}
						_, _ = fmt.Fprintf(w, `{"status":"success","data":{"resultType":"vector","result":%s}}`, result)
					}))
					t.Cleanup(server.Close)
					query = &donav1.AnalysisQuery{PrometheusUrl: server.URL, MaxValue: 0.5,
						Config: workload.Struct(t, map[string]any{"numerator": "failed", "denominator": "all", "min_denominator": 10})}
				case "sequential":
					query = &donav1.AnalysisQuery{Provider: "sequential", NoMaxValue: true, Config: workload.Struct(t, map[string]any{"limit": 20})}
					degrade = func(c *workload.Canary) { c.Failing.Store(true) }
				case "webhook":
					hook := startWebhook(t)
					allowWebhook(h, hook)
					query = hook.query(t)
					degrade = func(*workload.Canary) { hook.set("bad") }
				}
				query.Name = "latency"
				req.Analysis = []*donav1.AnalysisQuery{query}
				h.Serve()
				c := workload.StartCanary(t, h, req)
				if healthy {
					if s := c.Await(donav1.RolloutStatus_STATE_PROMOTED); workload.CanaryPercent(s) != 100 || s.Rollout.CanaryErrors > 0 {
						t.Errorf("promoted with %d %%: %v", workload.CanaryPercent(s), s.Rollout)
					}
					h.Kill()
					ledger.Verify(t, h)
					return
				}
				systest.Until(t, "the second step", func() bool { return c.Status().GetRollout().GetStepIndex() >= 1 })
				degrade(c)
				s := c.Await(donav1.RolloutStatus_STATE_ROLLED_BACK)
				if a := workload.Analysis(s); workload.CanaryPercent(s) != 0 || a.GetVerdict() != donav1.Verdict_VERDICT_BREACH || !strings.HasPrefix(s.Rollout.Reason, "latency: ") {
					t.Errorf("rolled back with %d %%: %s: %v", workload.CanaryPercent(s), s.Rollout.Reason, a)
				}
				h.Kill()
				ledger.Verify(t, h)
			})
		}
	}
}

// A result that is absent, late, contradictory or for another step counts as missing.
// The rollout holds with a reason and unchanged weights, and resumes with valid
// results.
func TestProviderMisbehaves(t *testing.T) {
	systest.Long(t)
	for behavior, reason := range map[string]string{
		"silent":                  "unreachable: request timed out",
		"late":                    "unreachable: request timed out",
		"pass for another step":   "another step",
		"breach for another step": "another step",
		"contradictory":           "contradictory",
	} {
		t.Run(behavior, func(t *testing.T) {
			t.Parallel()
			h, hook := systest.NewHost(t), startWebhook(t)
			allowWebhook(h, hook)
			h.Serve()
			c := workload.StartCanary(t, h, &donav1.StartRolloutRequest{Steps: []uint32{10, 30, 60, 80, 100}, StepSeconds: 1, MaxErrorPercent: 100, MinRequests: 1,
				Analysis: []*donav1.AnalysisQuery{hook.query(t)}})
			systest.Until(t, "the first step to pass", func() bool { return c.Status().GetRollout().GetStepIndex() >= 1 })
			if got := *hook.token.Load(); got != secret {
				t.Errorf("the endpoint was called with %q, want the secret of the plugin's environment", got)
			}
			hook.set(behavior)
			var held *donav1.StatusReply
			systest.Until(t, "the rollout to hold", func() bool {
				held = c.Await(donav1.RolloutStatus_STATE_HOLDING)
				a := workload.Analysis(held)
				return a.GetVerdict() == donav1.Verdict_VERDICT_MISSING && strings.HasPrefix(a.GetDetail(), reason)
			})
			// Nothing may change for longer than two steps.
			for watched := time.Now(); time.Since(watched) < 2500*time.Millisecond; time.Sleep(50 * time.Millisecond) {
				s := c.Status()
				if r := s.GetRollout(); r.GetState() != donav1.RolloutStatus_STATE_HOLDING || workload.CanaryPercent(s) != workload.CanaryPercent(held) || r.GetStepIndex() != held.Rollout.StepIndex {
					t.Fatalf("%v became %v", held.Rollout, r)
				}
			}
			hook.set("good")
			c.Await(donav1.RolloutStatus_STATE_PROMOTED)
			if strings.Contains(h.Output(), secret) {
				t.Error("the secret is in the host's log")
			}
			h.Kill()
			ledger.Verify(t, h)
		})
	}
}
