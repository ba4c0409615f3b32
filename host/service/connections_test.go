package service_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// instance returns a heartbeat with its own address. traits are separated by spaces.
func instance(id, variant, traits string) *donav1.EndpointHeartbeat {
	b := &donav1.EndpointHeartbeat{Service: "web", EndpointId: id, Address: id + ".test:80", Variant: variant}
	for trait := range strings.FieldsSeq(traits) {
		switch trait {
		case "mtls":
			b.Mtls = true
		case "tcp":
			b.Tcp = true
		case "auto":
			b.AutoRollout = true
		case "reconnected":
			b.Reconnected = true
		case "starting":
			b.Draining, b.Failure = true, "not healthy yet"
		case "crashed":
			b.Draining, b.Failed = true, true
		default:
			b.Region = trait
		}
	}
	return b
}

func (w *world) heartbeat(b *donav1.EndpointHeartbeat) {
	w.tb.Helper()
	w.update(func(tx store.Tx) error { return w.plane.Beat(tx, w.lease(b.EndpointId), b) })
}

func (w *world) setPolicy(req *donav1.SetServicePolicyRequest) error {
	req.Service = "web"
	accept := func(context.Context, string, *structpb.Struct) error { return nil }
	return w.plane.SetPolicy(context.Background(), "admin", req, accept, accept)
}

func (w *world) allowPlaintext(allowed bool) error {
	return w.setPolicy(&donav1.SetServicePolicyRequest{Plaintext: &allowed})
}

func (w *world) portRules() (rules connections.PortRules) {
	w.tb.Helper()
	w.view(func(tx store.ReadTx) (err error) {
		rules, err = w.plane.Connections.PortRules(tx, "web")
		return err
	})
	return rules
}

func (w *world) connectionStatus() *donav1.StatusReply {
	w.tb.Helper()
	s := w.build(nil)
	reply := &donav1.StatusReply{Config: proto.CloneOf(s.Config), Policy: &donav1.ServicePolicy{}, Warnings: s.Warnings(nil)}
	w.view(func(tx store.ReadTx) error { return s.AddConnectionStatus(tx, reply) })
	return reply
}

func (w *world) expectWarning(part string) {
	w.tb.Helper()
	if got := strings.Join(w.connectionStatus().Warnings, "\n"); !strings.Contains(got, part) {
		w.tb.Errorf("the warnings are %q, want one with %q", got, part)
	}
}

// reachable lists every endpoint that a snapshot offers, also as a last resort.
func reachable(c *donav1.ConfigSnapshot) string {
	var ids []string
	for _, e := range c.Endpoints {
		if e.LbWeight > 0 {
			ids = append(ids, e.Id)
		}
	}
	for _, spare := range c.LastResort.GetEndpoints() {
		ids = append(ids, spare.Endpoint.Id)
	}
	return strings.Join(ids, " ")
}

func expectRefusal(tb testing.TB, err error, kind refusal.Kind, part string) {
	tb.Helper()
	if !refusal.Is(err, kind) || !strings.Contains(err.Error(), part) {
		tb.Errorf("got %v, want a refusal of kind %v with %q", err, kind, part)
	}
}

func TestFirstEndpointWithMTLSDecidesPlaintext(t *testing.T) {
	const closed, forbidden = donav1.CallerList_PLAINTEXT_UNSPECIFIED, donav1.CallerList_PLAINTEXT_FORBIDDEN
	stopped := func(traits string) func(*world) {
		return func(w *world) {
			w.register(instance("old", "v0", traits))
			w.end("old")
		}
	}
	for _, tc := range []struct {
		name   string
		before func(*world)
		traits string
		want   donav1.CallerList_Plaintext
	}{
		{"new", func(*world) {}, "mtls", forbidden},
		{"new, with automatic rollouts", func(*world) {}, "mtls auto", forbidden},
		{"created by a setting", func(w *world) {
			must(w.tb, w.plane.SetShared(t.Context(), "admin", &donav1.SetSharedServiceRequest{Service: "web", Consumers: []string{"shop"}}))
		}, "mtls", forbidden},
		{"after a start that never finished", stopped("starting"), "mtls", forbidden},
		{"after a crash at startup", stopped("crashed"), "mtls", forbidden},
		{"serves plaintext", func(w *world) { w.register(instance("old", "v0", "")) }, "mtls", closed},
		{"has served plaintext", stopped(""), "mtls", closed},
		{"stored by an earlier release", func(w *world) {
			w.update(func(tx store.Tx) error {
				return store.Save(tx, "svc/web/head", &statev1.ServiceHead{Service: "web", LastEndpointMs: tx.Now().UnixMilli()})
			})
		}, "mtls", closed},
		{"mTLS crashed at startup, and plaintext served", func(w *world) {
			stopped("mtls crashed")(w)
			stopped("")(w)
		}, "mtls", closed},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := newWorld(t)
			tc.before(w)
			w.register(instance("a", "v1", tc.traits))
			w.register(instance("b", "v1", "mtls")) // a later endpoint changes nothing
			if got := w.portRules().Plaintext; got != tc.want {
				t.Errorf("servers get %v, want %v", got, tc.want)
			}
			if got := w.build(nil).Config.Connection.GetMtlsRequired(); got != (tc.want == forbidden) {
				t.Errorf("mtls_required is %t with %v", got, tc.want)
			}
		})
	}
}

func TestPortRefusesPlaintextBeforeItRegisters(t *testing.T) {
	w := newWorld(t)
	w.register(instance("old", "v1", ""))
	if got := w.portRules().Plaintext; got != donav1.CallerList_PLAINTEXT_UNSPECIFIED {
		t.Errorf("got %v", got)
	}
}

func TestForbiddenPlaintextLeavesNoFallback(t *testing.T) {
	w := newWorld(t)
	weigh := func(weights ...*donav1.VariantWeight) {
		w.update(func(tx store.Tx) error { return w.plane.PutWeights(tx, "web", weights, "r1") })
	}
	legal := func() (n int) {
		w.view(func(tx store.ReadTx) (err error) {
			n, err = w.plane.LegalEndpoints(tx, "web", "v1")
			return err
		})
		return n
	}
	w.register(instance("old", "v1", ""))
	w.register(instance("silent", "v1", ""))
	w.end("silent")
	w.register(instance("new", "v2", "mtls"))
	expectRefusal(t, w.allowPlaintext(false), refusal.Precondition, "without mTLS have traffic: old;")
	weigh(&donav1.VariantWeight{Variant: "v2", Weight: 100, UnderAnalysis: true}, &donav1.VariantWeight{Variant: "v1", Standby: true})
	expectRefusal(t, w.allowPlaintext(false), refusal.Precondition, "old") // the rollout may still return to it

	weigh(&donav1.VariantWeight{Variant: "v2", Weight: 100}, &donav1.VariantWeight{Variant: "v1", Standby: true})
	before := w.build(nil)
	must(t, w.allowPlaintext(false))
	if delta := service.Delta(before, w.build(before)); !delta.Connection.GetMtlsRequired() || !slices.Equal(delta.RemovedEndpoints, []string{"old"}) {
		t.Errorf("the delta is %v", delta)
	}
	w.register(instance("late", "v1", ""))
	w.register(instance("sick", "v2", "crashed"))
	w.end("new")
	if got := reachable(w.build(nil).Config); got != "new" || legal() != 0 {
		t.Errorf("callers can reach %q, and rollbacks count %d endpoints of v1", got, legal())
	}
	w.expectWarning("late, old, sick; restart them with --mtls, or have an admin run dona policy set web --plaintext=true")

	must(t, w.allowPlaintext(true))
	if c := w.build(nil).Config; c.Connection != nil || len(c.Endpoints) != 3 || legal() != 2 {
		t.Errorf("after allowing it again, rollbacks count %d endpoints of v1 in %v", legal(), c)
	}
}

func TestDeletionDoesNotReopenPlaintext(t *testing.T) {
	w := newWorld(t)
	check := func(admin bool) error {
		return w.store.View(t.Context(), func(tx store.ReadTx) error { return w.plane.CheckDelete(tx, "web", admin) })
	}
	must(t, w.allowPlaintext(false))
	expectRefusal(t, check(false), refusal.Denied, "requires the admin role")
	expectRefusal(t, check(true), refusal.Precondition, "--plaintext=true")
	must(t, w.allowPlaintext(true))
	must(t, check(false))
}

func TestPlaintextCallersAreKeptForADay(t *testing.T) {
	w, advance := newWorldWithClock(t)
	w.register(instance("old", "v1", ""))
	b := instance("a", "v1", "mtls")
	w.register(b)
	report := func(addresses ...string) (version uint64) {
		b.PlaintextCallers = addresses
		w.heartbeat(b)
		w.view(func(tx store.ReadTx) error {
			record, err := tx.Get("svc/web/plaintext")
			version = record.Version
			return err
		})
		return version
	}
	listed := func() (addresses []string) {
		for _, caller := range w.connectionStatus().Connections.PlaintextCallers {
			addresses = append(addresses, caller.Address)
		}
		return addresses
	}
	first := report("10.0.0.1")
	advance(30 * time.Second)
	if report("10.0.0.1") != first {
		t.Error("a repeated report was written")
	}
	advance(23 * time.Hour)
	report("10.0.0.2")
	if got := listed(); !slices.Equal(got, []string{"10.0.0.2", "10.0.0.1"}) {
		t.Errorf("within a day: %v", got)
	}
	advance(3 * time.Hour)
	if got := listed(); !slices.Equal(got, []string{"10.0.0.2"}) {
		t.Errorf("after a day: %v", got)
	}
	var last uint64
	for i := range 300 {
		last = report(fmt.Sprintf("10.1.%d.%d", i/200, i%200))
	}
	status := w.connectionStatus().Connections
	if len(status.PlaintextCallers) != 256 || !status.MorePlaintextCallers || report("10.2.0.1") != last {
		t.Errorf("a full list has %d callers, and more = %t", len(status.PlaintextCallers), status.MorePlaintextCallers)
	}
}

func TestHealthRequestsFollowTheProbe(t *testing.T) {
	for _, tc := range []struct{ probe, config, want string }{
		{"http", `{}`, "/ false"},
		{"http", `{"path": "/a b/health?deep=1", "expect_status": [204]}`, "/a%20b/health?deep=1 false"},
		{"http", `{"path": "/healthz", "expect_body": "ok"}`, "/healthz true"},
		{"http", `{"path": "/healthz", "port": 9000}`, ""},
		{"grpc", `{}`, "/grpc.health.v1.Health/Check true"},
		{"grpc", `{"port_label": "admin"}`, ""},
		{"tcp", `{}`, ""},
		{"mine", `{"path": "/orders"}`, ""},
	} {
		w, config := newWorld(t), new(structpb.Struct)
		must(t, config.UnmarshalJSON([]byte(tc.config)))
		must(t, w.setPolicy(&donav1.SetServicePolicyRequest{Probe: tc.probe, ProbeConfig: config}))
		got := ""
		for _, r := range w.portRules().HealthRequests {
			got += fmt.Sprint(r.Path, " ", r.ReadsResponse)
		}
		if got != tc.want {
			t.Errorf("%s %s opens %q, want %q", tc.probe, tc.config, got, tc.want)
		}
	}
}
