package service_test

import (
	"context"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/healthcheck"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/service/failover"
	"github.com/dodona-project/dodona/host/store"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

type policyRequest = donav1.SetServicePolicyRequest

// A network is what one host finds when it checks the databases. The probe "alive" also passes a replica.
type network struct {
	mu     sync.Mutex
	states map[string]string // by endpoint: primary, replica, stopped, hung or unclear
}

// set takes a list such as "a=primary b=replica".
func (n *network) set(list string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for entry := range strings.FieldsSeq(list) {
		id, state, _ := strings.Cut(entry, "=")
		n.states[id] = state
	}
}

func (n *network) Check(ctx context.Context, _ string, how healthcheck.Scope, t healthcheck.Target) healthcheck.Result {
	n.mu.Lock()
	state := n.states[t.ID]
	n.mu.Unlock()
	r := healthcheck.Result{Started: time.Now()}
	r.Result, r.Detail = controlplanev1.HealthObservation_RESULT_FAILURE, state
	took := 10 * time.Millisecond
	switch {
	case state == "primary", state == "replica" && how.Probe == "alive":
		r.Result = controlplanev1.HealthObservation_RESULT_SUCCESS
	case state == "replica":
		r.ErrorClass = controlplanev1.ErrorClass_ERROR_CLASS_TARGET_STATUS
	case state == "stopped":
		r.ErrorClass = controlplanev1.ErrorClass_ERROR_CLASS_REFUSED
	case state == "hung":
		r.ErrorClass, took = controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT, 5*time.Second
	default:
		r.Result = controlplanev1.HealthObservation_RESULT_INCONCLUSIVE
	}
	select {
	case <-time.After(took):
	case <-ctx.Done():
	}
	r.Ended = time.Now()
	return r
}

// A followedWorld has two hosts that run followers.
type followedWorld struct {
	*world
	networks  []*network
	followers []*failover.Follower
}

func withFollowers(t *testing.T, regions, endpoints, states string, test func(*testing.T, *followedWorld)) {
	synctest.Test(t, func(t *testing.T) {
		w := &followedWorld{world: withDatabases(t, regions, endpoints)}
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		for _, plane := range []*service.Plane{w.plane, service.New(w.store, w.audit, "h2")} {
			n := &network{states: map[string]string{}}
			plane.Failover.Checker = n
			follower := failover.NewFollower(plane.Failover, hclog.NewNullLogger())
			w.networks, w.followers = append(w.networks, n), append(w.followers, follower)
			running.Go(func() { must(t, follower.Run(ctx)) })
		}
		w.become(states, 0)
		test(t, w)
	})
}

// become changes the databases for all hosts, and lets some seconds pass.
func (w *followedWorld) become(states string, seconds time.Duration) {
	for _, n := range w.networks {
		n.set(states)
	}
	time.Sleep(seconds * time.Second)
}

func (w *world) asAdmin(req *policyRequest) error {
	req.Service = "web"
	accept := func(context.Context, string, *structpb.Struct) error { return nil }
	return w.plane.SetPolicy(service.WithAdmin(w.tb.Context(), true), "admin", req, accept, accept)
}

func (w *world) followProbe(probe string) error {
	return w.asAdmin(&policyRequest{Probe: probe, PrimaryByProbe: new(true)})
}

// expectAlarm checks that each host has one alarm with a text, or none if that is empty.
func (w *followedWorld) expectAlarm(text string) {
	w.tb.Helper()
	for _, follower := range w.followers {
		alarms := alarm.Texts(follower.Alarms())
		if len(alarms) != min(len(text), 1) || !strings.Contains(strings.Join(alarms, ""), text) {
			w.tb.Errorf("the alarms are %q, want %q", alarms, text)
		}
	}
}

func (w *world) scope() (how healthcheck.Scope) {
	w.view(func(tx store.ReadTx) (err error) {
		how, err = w.plane.Scope(tx, "web")
		return err
	})
	return how
}

func (w *world) ejectEndpoint(id string) {
	w.update(func(tx store.Tx) error {
		targets, err := w.plane.Targets(tx, "web")
		for _, t := range targets {
			if t.ID == id {
				return w.plane.SetOut(tx, "web", id, t.RegisteredMs, true)
			}
		}
		return err
	})
}

func TestThePrimaryFollowsAPromotionOnce(t *testing.T) {
	for _, former := range []string{"replica", "stopped", "hung", "unclear"} {
		t.Run(former, func(t *testing.T) {
			withFollowers(t, "", "a= c=", "a=primary b=replica c=hung", func(t *testing.T, w *followedWorld) {
				w.register(replica("b"))
				must(t, w.followProbe("writable"))
				w.become("", 600)
				w.expectAlarm("")
				entries := w.entries("web")
				w.become("a="+former+" b=primary", 5)
				w.expectPrimaries("=b")
				w.become("", 60)
				w.expectAlarm("")
				if got := w.entries("web") - entries; got != 1 {
					t.Errorf("the switch has %d audit entries", got)
				}
			})
		})
	}
}

func TestNothingMovesUnlessOneEndpointPasses(t *testing.T) {
	for states, text := range map[string]string{
		"a=replica":                     "no endpoint passes the probe, so the primary stays a (failure (target status): replica)",
		"a=hung":                        "no endpoint passes",
		"a=hung b=hung c=unclear":       "no endpoint passes",
		"b=primary":                     "several endpoints pass the probe (a, b)",
		"a=stopped b=primary c=primary": "several endpoints pass the probe (b, c)",
	} {
		t.Run(states, func(t *testing.T) {
			withFollowers(t, "", "a= b= c=", "a=primary b=replica c=replica", func(t *testing.T, w *followedWorld) {
				must(t, w.followProbe("writable"))
				w.become(states, 600)
				w.expectPrimaries("=a")
				w.expectAlarm(text)
				w.become("a=primary b=replica c=replica", 8)
				w.expectAlarm("")
			})
		})
	}
}

func TestOneHostThatCannotReachThePrimaryMovesNothing(t *testing.T) {
	withFollowers(t, "", "a= b=", "a=primary b=replica", func(t *testing.T, w *followedWorld) {
		must(t, w.followProbe("writable"))
		w.networks[0].set("a=stopped")
		w.become("", 60)
		w.expectAlarm("")
		w.become("b=primary", 60)
		w.expectPrimaries("=a")
		w.become("a=hung", 5)
		w.expectPrimaries("=b")
	})
}

func TestASilentPrimaryStillPasses(t *testing.T) {
	withFollowers(t, "", "a= b=", "a=primary b=replica", func(t *testing.T, w *followedWorld) {
		must(t, w.followProbe("writable"))
		w.end("a")
		w.become("b=primary", 30)
		w.expectPrimaries("=a")
		w.become("a=hung", 5)
		w.expectPrimaries("=b")
	})
}

func TestAFormerPrimaryThatRestartsDoesNotTakeOver(t *testing.T) {
	withFollowers(t, "", "a= b=", "a=primary b=replica", func(t *testing.T, w *followedWorld) {
		must(t, w.followProbe("writable"))
		w.become("", 5)
		w.become("a=stopped b=primary", 10)
		w.become("a=primary", 10)
		w.become("b=stopped", 60)
		w.expectPrimaries("=b")
		w.expectAlarm("may have stale data")
		w.become("a=replica b=primary", 10)
		w.become("a=primary b=stopped", 5)
		w.expectPrimaries("=a")
	})
}

func TestAFormerPrimaryTakesOverInNoOrderOfEvents(t *testing.T) {
	for name, steps := range map[string][]string{
		"it starts while the primary is down": {"b=stopped", "a=primary"},
		"the primary responds with an error":  {"a=primary", "b=replica"},
	} {
		t.Run(name, func(t *testing.T) {
			withFollowers(t, "", "a= b=", "a=primary b=replica", func(t *testing.T, w *followedWorld) {
				must(t, w.followProbe("writable"))
				w.become("", 5)
				w.become("a=stopped b=primary", 10)
				for _, step := range steps {
					w.become(step, 30)
				}
				w.expectPrimaries("=b")
				w.expectAlarm("may have stale data")
			})
		})
	}
}

func TestALivenessProbeSelectsNoReplicaThatJoinsLater(t *testing.T) {
	withFollowers(t, "", "a=", "a=primary b=replica", func(t *testing.T, w *followedWorld) {
		must(t, w.followProbe("alive"))
		w.register(replica("b"))
		w.become("", 10)
		w.expectAlarm("several endpoints pass")
		w.become("a=stopped", 60)
		w.expectPrimaries("=a")
	})
}

func TestEachBoundaryFollowsItsOwnFailover(t *testing.T) {
	const states = "e1=primary e2=replica u1=primary u2=replica"
	withFollowers(t, "eu=europe us=america lab=", "e1=eu e2=eu u1=us u2=us", states, func(t *testing.T, w *followedWorld) {
		must(t, w.followProbe("writable"))
		w.become("e1=stopped", 30)
		w.expectPrimaries("eu=e1 us=u1 lab=")
		w.expectAlarm("no endpoint in boundary europe passes")
		w.become("e2=primary", 5)
		w.expectPrimaries("eu=e2 us=u1 lab=")
		w.expectAlarm("")
	})
}

func TestOnlyAProbeThatSelectsThePrimaryIsFollowed(t *testing.T) {
	withFollowers(t, "", "a= b=", "a=primary b=replica", func(t *testing.T, w *followedWorld) {
		expectRefusal(t, w.followProbe(""), refusal.Precondition, "add --probe")
		expectRefusal(t, w.followProbe("alive"), refusal.Precondition, "other endpoints pass too (b)")
		w.become("b=unclear", 0)
		expectRefusal(t, w.followProbe("writable"), refusal.Precondition, "b could not be checked")
		w.become("a=replica b=primary", 0)
		expectRefusal(t, w.followProbe("writable"), refusal.Precondition, "the primary a does not: failure")
		must(t, w.setStrategy(true, "round-robin", ""))
		expectRefusal(t, w.followProbe("writable"), refusal.Precondition, "is balanced")
		w.ejectEndpoint("b")
		must(t, w.asAdmin(&policyRequest{Strategy: "default", Probe: "writable", Primary: "b", PrimaryByProbe: new(true)}))
		w.expectPrimaries("=b")
		if w.scope().Probe != "" {
			t.Error("the scheduled checks would eject the replica")
		}

		expectRefusal(t, w.setStrategy(true, "round-robin", ""), refusal.Precondition, "--primary-by-probe=false")
		expectRefusal(t, w.asAdmin(&policyRequest{Probe: "alive"}), refusal.Precondition, "other endpoints pass too (a)")
		expectRefusal(t, w.asAdmin(&policyRequest{Probe: "none"}), refusal.Precondition, "cannot be removed")
		expectRefusal(t, w.setPolicy(&policyRequest{Probe: "other"}), refusal.Denied, "admin role")
		fromFile := w.store.Update(t.Context(), store.Hard, func(tx store.Tx) error {
			joined := &world{tb: t, plane: w.plane.Within(tx)}
			return joined.asAdmin(&policyRequest{Probe: "other"})
		})
		expectRefusal(t, fromFile, refusal.Precondition, "make it with dona policy set")
		must(t, w.asAdmin(&policyRequest{Probe: "other"}))
		w.become("a=primary b=replica", 5)
		w.expectPrimaries("=a")

		must(t, w.asAdmin(&policyRequest{PrimaryByProbe: new(false)}))
		w.become("a=replica b=primary", 60)
		w.expectPrimaries("=a")
		w.expectAlarm("")
		if w.scope().Probe != "other" {
			t.Error("the scheduled checks have not resumed")
		}
	})
}

func TestARestoredSettingDoesNotFollowAnEarlierProbe(t *testing.T) {
	withFollowers(t, "", "a= b=", "a=primary b=replica", func(t *testing.T, w *followedWorld) {
		must(t, w.asAdmin(&policyRequest{Probe: "alive"}))
		later := withDatabases(t, "", "a= b=")
		later.plane.Failover.Checker = w.networks[0]
		must(t, later.followProbe("writable"))
		kind := w.plane.Connections.Rules()
		var record store.Record
		later.view(func(tx store.ReadTx) (err error) {
			record, err = tx.Get(connections.Key("web"))
			return err
		})
		kept, err := kind.Read(record)
		must(t, err)
		w.update(func(tx store.Tx) error { return kind.Restore(tx, "host:h1", "web", kept) })
		w.become("a=stopped", 60)
		w.expectPrimaries("=a")
		w.expectAlarm("the probe is not the one that was verified")

		w.become("a=primary", 0)
		must(t, w.followProbe("writable"))
		w.become("a=stopped b=primary", 5)
		w.expectPrimaries("=b")
	})
}

func TestAnOperatorChoosesAmongThoseThatPass(t *testing.T) {
	withFollowers(t, "", "a= b=", "a=primary b=replica", func(t *testing.T, w *followedWorld) {
		must(t, w.followProbe("writable"))
		w.become("", 5)
		expectRefusal(t, w.switchTo("b", ""), refusal.Precondition, "--primary-by-probe=false")
		w.become("b=primary", 0)
		must(t, w.switchTo("b", ""))
		w.become("", 60)
		w.expectPrimaries("=b")
	})
}

func TestASwitchChecksItsTargetAfresh(t *testing.T) {
	withFollowers(t, "", "a= b=", "a=primary b=replica", func(t *testing.T, w *followedWorld) {
		must(t, w.asAdmin(&policyRequest{Probe: "writable"}))
		expectRefusal(t, w.switchTo("b", ""), refusal.Precondition, "now: failure (target status): replica")
		w.ejectEndpoint("b")
		w.become("b=unclear", 0)
		expectRefusal(t, w.switchTo("b", ""), refusal.Precondition, "now: inconclusive: unclear")
		w.become("a=unclear b=primary", 0)
		must(t, w.switchTo("b", ""))
		w.expectPrimaries("=b")
		must(t, w.switchTo("a", "")) // a broken plugin prevents no switch
	})
}

func TestOnlyWhatAnAdminHasWrittenIsForwarded(t *testing.T) {
	w := withDatabases(t, "", "a=")
	config := func(key string, value any) *structpb.Struct {
		s, err := structpb.NewStruct(map[string]any{key: value})
		must(t, err)
		return s
	}
	for i, step := range []struct {
		set       func(*policyRequest) error
		req       *policyRequest
		forwarded bool
	}{
		{w.setPolicy, &policyRequest{Probe: "tcp", ProbeConfig: config("send", "x")}, false},
		{w.asAdmin, &policyRequest{Probe: "tcp"}, false},
		{w.asAdmin, &policyRequest{ProbeConfig: config("send", "y")}, false},
		{w.asAdmin, &policyRequest{Probe: "tcp", ProbeConfig: config("send", "y")}, true},
		{w.setPolicy, &policyRequest{Probe: "tcp", LastResort: new(false)}, true},
		{w.asAdmin, &policyRequest{ProbeConfig: config("port", 5432)}, false},
		{w.asAdmin, &policyRequest{ProbeConfig: config("port_label", "db")}, false},
		{w.asAdmin, &policyRequest{ProbeConfig: config("send", "z")}, true},
	} {
		must(t, step.set(step.req))
		if got := w.scope().Forwards; got != step.forwarded {
			t.Errorf("after step %d, Forwards is %t", i, got)
		}
	}
	for _, req := range []*policyRequest{{Probe: "none"}, {Probe: "http"}, {ProbeConfig: config("send", "x")}} {
		expectRefusal(t, w.setPolicy(req), refusal.Denied, "requires the admin role")
	}
}

func TestADeployerTakesOverTheProbeOfAnHTTPService(t *testing.T) {
	w := newWorld(t)
	must(t, w.asAdmin(&policyRequest{Probe: "tcp"}))
	must(t, w.setPolicy(&policyRequest{Probe: "http"}))
	w.register(instance("a", "v1", "tcp mtls"))
	if w.scope().Forwards {
		t.Error("a deployer's probe is forwarded")
	}
}
