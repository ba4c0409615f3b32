package service_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// play extends act with the steps that matter to a hold.
func (w *world) play(steps string) {
	w.tb.Helper()
	t := w.tb.(*testing.T)
	for step := range strings.SplitSeq(steps, ", ") {
		verb, id, _ := strings.Cut(step, " ")
		b := &donav1.EndpointHeartbeat{EndpointId: id, Address: id + ":80", Variant: id, Region: "eu"}
		switch verb {
		case "run", "release":
			b.AutoRollout, b.ReleaseId = true, map[string]string{"release": "web/1"}[verb]
			w.register(b)
		case "reconnect":
			b.Reconnected = true
			w.register(b)
		case "restart":
			b.Draining, b.Failure = true, "connection refused"
			w.register(b)
		case "pods":
			var pods []*donav1.SyncedEndpoint
			for name := range strings.FieldsSeq(id) {
				pods = append(pods, &donav1.SyncedEndpoint{Id: name, Address: name + ":80", Variant: name})
			}
			w.sync("k", nil, pods...)
		case "controller":
			w.update(func(tx store.Tx) error { return w.plane.DefaultToAutomatic(tx, "web", "kube", strings.Fields(id)...) })
		case "rolling":
			history := &statev1.VariantHistory{Variants: []*statev1.VariantRecord{{Variant: id, Rolling: true}}}
			w.update(func(tx store.Tx) error { return w.plane.PutVariantHistory(tx, "web", history) })
		case "hold":
			must(t, w.plane.SetPolicy(t.Context(), "test", &donav1.SetServicePolicyRequest{Service: "web", HoldNewVariants: new(id == "on")}, nil, nil))
		case "flag":
			must(t, w.setFlag(&donav1.FlagRule{Service: "web", Flag: "f", RolloutPercent: 10, RolloutVariant: id}))
		case "switch":
			values := []*donav1.FlagValue{{Variant: "off", Json: "false"}}
			must(t, w.setFlag(&donav1.FlagRule{Service: "web", Flag: id, Type: donav1.FlagType_FLAG_TYPE_BOOL, Values: values, DefaultVariant: "off"}))
		case "settings":
			w.update(func(tx store.Tx) error {
				return w.plane.PutRolloutTemplate(tx, "web", &donav1.StartRolloutRequest{Service: "web"})
			})
		case "tested":
			b.HasTests = true
			w.register(b)
		case "approval":
			steps := []*donav1.RolloutStep{{Approval: id == "first"}, {BasisPoints: 500, Approval: true}, {BasisPoints: 10_000}}
			w.update(func(tx store.Tx) error {
				return w.plane.PutRolloutTemplate(tx, "web", &donav1.StartRolloutRequest{Service: "web", Schedule: steps})
			})
		case "split":
			weights := []*donav1.VariantWeight{{Variant: "a", Weight: 50}, {Variant: "b", Weight: 50}}
			w.update(func(tx store.Tx) error { return w.plane.PutWeights(tx, "web", weights, "") })
		default:
			w.act(step)
		}
	}
}

// shares describes the weights that have traffic in the snapshot, such as "a=100".
func (w *world) shares() string {
	var parts []string
	for _, weight := range w.build(nil).Config.Weights {
		if weight.Weight > 0 {
			parts = append(parts, fmt.Sprintf("%s=%d", weight.Variant, weight.Weight))
		}
	}
	return strings.Join(parts, " ")
}

func TestNewVariantsAreHeld(t *testing.T) {
	for _, c := range []struct{ steps, shares, warning string }{
		{"up a", "", ""},
		{"up a, up b", "a=100", "variant b is held and gets no traffic: run dona rollout start web --canary b --stable a"},
		{"pods a, pods b", "a=100", "b is held"},
		{"region eu, up a, up b", "a=100", "b is held"}, // the stored policy has the old default
		{"up a, flag b, up b", "a=100", ""},
		{"up a, fail a, up b, up a", "a=100", "b is held"},
		{"up a, restart a, up b, up a", "a=100", "b is held"},
		{"up a, leave a, up b", "", ""},
		{"up a, drain a, up b", "", ""},
		{"up a, silent a, up b", "", ""},
		{"restart a, up b", "", ""}, // a has never served
		{"up a, up b, leave a, up a", "a=100", "b is held"},
		{"up b, up c, leave b, up a", "c=100", "a is held"}, // c serves in the place of b
		{"up a, up b, leave b, leave a, up c", "c=100", ""},
		{"up a, up b, leave b, leave a, up c, up a", "c=100", ""},
		{"up a, rolling b, up b", "", "share the traffic"},
		{"hold off, up a, up b", "", ""},
		{"up a, up b, hold off", "", ""},
		{"up a, up b, weights a, hold off", "a=100", "b is held"},
		{"hold on, up a", "a=100", ""},
		{"hold off, up a, hold on, up b", "a=100", "b is held"},
		// Neither of two variants is known to be the new one.
		{"pods a b", "", "2 variants (a, b) share the traffic"},
		{"reconnect a, reconnect b", "", "share the traffic"},
		{"pods a b, terminate b, pods b", "", "share the traffic"},
		{"reconnect a, reconnect b, leave a, leave b, up b, up a", "", "share the traffic"},
	} {
		t.Run(c.steps, func(t *testing.T) {
			w := newWorld(t)
			w.play(c.steps)
			s, reply := w.build(nil), &donav1.StatusReply{}
			w.view(func(tx store.ReadTx) error { return w.plane.AddVariantStatus(tx, s, reply) })
			warnings := strings.Join(reply.Warnings, "; ")
			if got := w.shares(); got != c.shares {
				t.Errorf("the weights are %q, want %q", got, c.shares)
			}
			if !strings.Contains(warnings, c.warning) || (warnings == "") != (c.warning == "") {
				t.Errorf("the warnings are %q, want %q", warnings, c.warning)
			}
		})
	}
}

func TestHeldVariantAsLastResort(t *testing.T) {
	for steps, want := range map[string]string{
		"up a, up b, fail a":                              "a",
		"up a, up b, eject a":                             "a",
		"up a, up b, silent a":                            "a",
		"run a, weights a, reconnect b, restart a":        "b", // as after restoring a backup from before b
		"run a, weights a, run b, reconnect b, restart a": "",
		"run a, weights a, reconnect b":                   "a",
		"up a, up b, restart a":                           "",
		"up a, up b, leave a":                             "b",
		"up a, tested b, leave a":                         "",
		"up a, up b, approval first, leave a":             "",
		"up a, up b, approval later, leave a":             "b",
		"up a, up b, approval first, leave a, settings":   "b",
		"up b, up a, weights a, approval first, leave a":  "b",
		"up a, up b, drain a":                             "b",
		"pods a, pods b, terminate a":                     "b",
		"up a, up b, rolling b, fail a":                   "b",
		"up b, up a, weights a, fail a":                   "b", // b has served
		"up a, up b, leave a, restart a":                  "",
		"up a, up b, fail a, silent a, steal a":           "b",
		"up a, up b, fail a, leave a, up a":               "a",
		"up a, up b, quarantine a, restart a":             "b",
		"up a, up b, weights standby, restart a":          "b",
	} {
		t.Run(steps, func(t *testing.T) {
			w := newWorld(t)
			w.play(steps)
			if got := picked(t, w.build(nil).Config); got != want {
				t.Errorf("a client picks %q, want %q", got, want)
			}
		})
	}
}

func TestHeldVariantReplacesASilentOneThatServesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		monitor := service.NewLastResortMonitor(w.plane, func(string, string, time.Time) bool { return false })
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { _ = monitor.Run(ctx) })
		defer running.Wait()
		defer cancel()
		w.play("up a, up b, silent a")
		time.Sleep(70 * time.Second)
		synctest.Wait()
		if got := picked(t, w.build(nil).Config); got != "b" {
			t.Errorf("a client picks %q", got)
		}
	})
}

func TestAutomaticRolloutsAreTurnedOn(t *testing.T) {
	for _, c := range []struct {
		steps  string
		auto   bool
		shares string
	}{
		{"run a", true, "a=100"},
		{"switch dark, run a, run b", true, "a=100"},
		{"region eu, run a", true, "a=100"},
		{"up a, run b", true, "a=100"},
		{"up a, up b, leave a, run c", true, "b=100"},
		{"up a, leave a, run b", true, "b=100"},
		{"region eu, pods a, controller a", true, "a=100"},
		{"pods a b, controller a b", true, ""},
		{"pods a b, controller a", false, ""},
		{"flag b, run a, run b", false, "a=100"},
		{"flag b, pods a, controller a", false, ""},
		{"up a, settings, run b", false, "a=100"},
		{"up a, up b, split, run c", false, "a=50 b=50"},
		{"reconnect a, reconnect b, run c", false, ""},
		{"hold off, run a, run b", false, ""},
		{"up a, release b", false, "a=100"},
	} {
		t.Run(c.steps, func(t *testing.T) {
			w := newWorld(t)
			w.play(c.steps)
			w.view(func(tx store.ReadTx) error {
				template, err := w.plane.RolloutTemplate(tx, "web")
				if template.GetAuto() != c.auto {
					t.Errorf("auto is %v", !c.auto)
				}
				return err
			})
			if got := w.shares(); got != c.shares {
				t.Errorf("the weights are %q, want %q", got, c.shares)
			}
		})
	}
}

func TestAutomaticRolloutsKeepThePolicy(t *testing.T) {
	w := newWorld(t)
	w.play("region eu, policy off, run a")
	want := &donav1.ServicePolicy{Residency: &donav1.ResidencyPolicy{AllowedRegions: []string{"eu"}}, LastResortDisabled: true, HoldNewVariants: true}
	w.view(func(tx store.ReadTx) error {
		policy, err := w.plane.Policy(tx, "web")
		if !proto.Equal(policy, want) {
			t.Errorf("the policy is %v", policy)
		}
		return err
	})
}
