package service_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/snapshot"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/routing/mirror"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// act applies steps such as "up a" or "silent b". Endpoint a is of variant a, and so on.
func (w *world) act(step string) {
	w.tb.Helper()
	verb, id, _ := strings.Cut(step, " ")
	b := &donav1.EndpointHeartbeat{EndpointId: id, Address: id + ":80", Variant: id, Region: "eu"}
	end := map[string]session.Reason{"silent": session.Expired, "broken": session.Broken, "leave": session.Goodbye, "reject": session.Refused}
	policy := &donav1.SetServicePolicyRequest{Service: "web"}
	switch verb {
	case "up", "fail", "drain":
		b.Failed, b.Draining = verb == "fail", verb != "up"
		w.register(b)
	case "silent", "broken", "leave", "reject":
		lease := w.lease(id)
		lease.Identity = "spiffe://example.org/" + id
		w.update(func(tx store.Tx) error { return w.plane.Ended(tx, lease, end[verb]) })
	case "eject":
		w.update(func(tx store.Tx) error {
			targets, err := w.plane.Targets(tx, "web")
			for _, target := range targets {
				if target.ID == id {
					return w.plane.SetOut(tx, "web", id, target.RegisteredMs, true)
				}
			}
			return err
		})
	case "terminate", "stop":
		w.sync("k", nil, &donav1.SyncedEndpoint{Id: id, Address: b.Address, Variant: id, Draining: true, Stopped: verb == "stop"})
	case "steal": // another service registers the address
		lease := w.lease(id)
		lease.Scope = "other"
		w.update(func(tx store.Tx) error { return w.plane.Registered(tx, lease, nil, b) })
	case "quarantine":
		w.update(func(tx store.Tx) error { return w.plane.Quarantine(tx, "web", id, "r", "") })
	case "weights":
		weights := map[string][]*donav1.VariantWeight{
			"a":       {{Variant: "a", Weight: 100}},
			"zero":    {{Variant: "a", Weight: 100}, {Variant: "b"}},
			"standby": {{Variant: "a", Weight: 100}, {Variant: "b", Standby: true}},
			"held":    {{Variant: "b", Standby: true}, {Variant: "a", Weight: 100}}, // a deferred rollback of b
		}
		w.update(func(tx store.Tx) error {
			return w.plane.PutWeights(tx, "web", weights[id], map[string]string{"held": "r"}[id])
		})
	case "region":
		policy.Residency = &donav1.ResidencyPolicy{AllowedRegions: []string{id}}
		must(w.tb.(*testing.T), w.plane.SetPolicy(w.tb.Context(), "test", policy, nil, nil))
	case "policy":
		policy.LastResort = new(id == "on")
		must(w.tb.(*testing.T), w.plane.SetPolicy(w.tb.Context(), "test", policy, nil, nil))
	default:
		w.tb.Fatalf("unknown step %q", step)
	}
}

func picked(t *testing.T, config *donav1.ConfigSnapshot) string {
	t.Helper()
	trace, err := decide.Explain(config, decide.Request{})
	must(t, err)
	return trace.Result.Endpoint.ID
}

func TestLastResort(t *testing.T) {
	for _, c := range []struct{ steps, current, ignoring string }{
		{"up a, up b, up c, weights standby, leave a", "b", "b"},
		{"up a, up c, weights a, leave a", "c", "c"},
		{"up c, up a, weights a, fail a", "c", "c"},
		{"up a, up b, weights zero, leave a", "", ""},
		{"up a, up b, weights zero, silent b, leave a", "", ""},
		{"up a, up c, weights a, quarantine c, leave a", "", ""},
		{"up a, fail a", "a", "a"},
		{"up a, eject a", "a", "a"},
		{"up a, eject a, drain a", "", ""},
		{"up a, up b, weights none, fail a", "b", "b"},
		{"up a, up c, weights a, leave a, fail c", "c", "c"},
		{"up a, up b, weights none, silent a, fail b", "b", "b"},
		{"terminate a", "a", "a"},
		{"terminate a, stop a", "", ""},
		{"up a, drain a", "", ""},
		{"up a, fail a, region us", "", ""},
		{"up a, fail a, quarantine a", "", ""},
		{"up a, silent a", "a", ""},
		{"up a, broken a", "a", ""},
		{"up a, fail a, silent a", "a", ""},
		{"up a, silent a, up a", "a", "a"},
		{"up a, silent a, up a, leave a", "", ""},
		{"up a, leave a", "", ""},
		{"up a, reject a", "", ""},
		{"up a, drain a, silent a", "", ""},
		{"up a, silent a, region us", "", ""},
		{"up a, silent a, quarantine a", "", ""},
		{"up a, silent a, steal a", "", ""},
		{"up a, steal a, silent a", "", ""},
		{"up a, up b, weights held, silent a", "a", "b"},
		{"up a, up b, weights held, fail a", "a", "b"},
		{"up a, up b, weights held, leave a", "b", "b"},
		{"up a, silent a, policy off", "", ""},
		{"up a, up c, weights a, fail a, policy off", "", ""},
		{"up a, up b, weights standby, leave a, policy off", "b", "b"},
		{"policy off, up a, silent a, policy on", "a", ""},
	} {
		t.Run(c.steps, func(t *testing.T) {
			w := newWorld(t)
			source := w.plane.Source()
			build := func(previous *snapshot.Built) (next *snapshot.Built, config *donav1.ConfigSnapshot) {
				w.view(func(tx store.ReadTx) (err error) { next, err = source.Build(tx, "web", previous); return err })
				return next, proto.CloneOf(next.Full.(*donav1.ConfigSnapshot))
			}
			var built *snapshot.Built
			var client *mirror.Snapshot
			for step := range strings.SplitSeq(c.steps, ", ") {
				w.act(step)
				next, full := build(built)
				var err error
				if client == nil {
					client, err = mirror.Full(full)
				} else if next.Version != built.Version {
					delta, _ := source.Delta(built, next)
					client, err = client.Apply(proto.CloneOf(delta.(*donav1.ConfigSnapshot)))
				}
				must(t, err)
				built = next
				if _, want := build(nil); !proto.Equal(client.Config(), want) {
					t.Fatalf("after %s, deltas give %v, want %v", step, client.Config(), want)
				}
			}
			if got, explained := picked(t, client.Config()), picked(t, w.build(nil).Config); got != c.current || explained != got {
				t.Errorf("a current client picks %q and explain %q, want %q", got, explained, c.current)
			}
			stripped := proto.CloneOf(client.Config())
			stripped.LastResort = nil
			if _, err := mirror.Full(stripped); err != nil {
				t.Error(err)
			}
			if got := picked(t, stripped); got != c.ignoring {
				t.Errorf("a client that ignores the last resort picks %q, want %q", got, c.ignoring)
			}
		})
	}
}

func TestSilentEndpointsAreBounded(t *testing.T) {
	w := newWorld(t)
	for i := range 260 {
		w.act(fmt.Sprint("up e", i))
		w.act(fmt.Sprint("silent e", i))
	}
	if all := w.build(nil).Config.LastResort.Endpoints; len(all) != 256 || all[0].Endpoint.Id != "e10" {
		t.Errorf("got %d silent endpoints starting with %v, want the newest 256", len(all), all[0])
	}
}

func TestLastResortMonitor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		var revoked atomic.Bool
		monitor := service.NewLastResortMonitor(w.plane, func(_, id string, _ time.Time) bool {
			return revoked.Load() && id == "spiffe://example.org/a"
		})
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { _ = monitor.Run(ctx) })
		defer running.Wait()
		defer cancel()
		expect := func(after time.Duration, silent int, alarm string) {
			t.Helper()
			time.Sleep(after)
			synctest.Wait()
			s, alarms := w.build(nil), strings.Join(monitor.Alarms(), "; ")
			if n := len(s.Config.GetLastResort().GetEndpoints()); n != silent || !strings.Contains(alarms, alarm) || (alarm == "") != (alarms == "") {
				t.Fatalf("%d silent endpoints and alarms %q, want %d and %q", n, alarms, silent, alarm)
			}
			if warnings := strings.Join(s.Warnings(nil), "; "); !strings.Contains(warnings, alarm) {
				t.Fatalf("warnings %q, want %q", warnings, alarm)
			}
		}
		for _, step := range []string{"up a", "up b", "weights none", "up c", "silent c"} {
			w.act(step)
		}
		expect(59*time.Second, 1, "")
		expect(4*time.Second, 0, "")
		w.act("silent a")
		w.act("silent b")
		expect(2*time.Second, 2, "2 silent")
		revoked.Store(true)
		expect(2*time.Second, 1, "1 silent")

		// Successful calls keep it beyond the time limit.
		expect(23*time.Hour, 1, "1 silent")
		reports := service.NewReports(w.plane, discardCalls{}, time.Now, nil)
		running.Go(func() { _ = reports.Run(ctx) })
		ack, _, err := reports.Take(ctx, service.Reporter{}, &donav1.StatsBatch{ReporterId: "r", Calls: []*donav1.CallOutcome{
			{Service: "web", Variant: "b", EndpointId: "b", Success: true, LastResort: true, UnixMs: time.Now().UnixMilli()},
		}})
		if err != nil || ack.Dropped != 0 {
			t.Fatalf("report: %v, %v", ack, err)
		}
		expect(23*time.Hour, 1, "1 silent")
		expect(2*time.Hour, 0, "")
	})
}

type discardCalls struct{}

func (discardCalls) Report(store.Tx, string, []*donav1.CallOutcome, time.Time) error { return nil }
