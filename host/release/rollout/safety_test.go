package rollout_test

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
)

// rig runs a controller over the real service plane in virtual time. It starts
// with one endpoint each of v1 and v2.
type rig struct {
	*trace
	instances uint64
}

func withRig(t *testing.T, name string, test func(r *rig)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			r := &rig{trace: newTrace(t)}
			defer r.stop()
			r.endpoints("v1", 0)
			r.up("v1", "eu")
			r.up("v2", "eu")
			test(r)
		})
	})
}

func (r *rig) up(variant, region string) {
	r.instances++
	r.update(func(tx store.Tx) error {
		return r.plane.Registered(tx, &statev1.Lease{Scope: svc, Id: variant + region}, nil, &donav1.EndpointHeartbeat{
			EndpointId: variant + region, Address: "127.0.0.1:1", Variant: variant, Region: region, InstanceId: r.instances,
		})
	})
}

func (r *rig) down(variant, region string, why session.Reason) {
	r.update(func(tx store.Tx) error {
		return r.plane.Ended(tx, &statev1.Lease{Scope: svc, Id: variant + region}, why)
	})
}

// requestWith is the default request with settings in protobuf text format.
func requestWith(t *testing.T, settings string) *donav1.StartRolloutRequest {
	req, more := request(), &donav1.StartRolloutRequest{}
	if err := prototext.Unmarshal([]byte(settings), more); err != nil {
		t.Fatal(err)
	}
	if len(more.Steps)+len(more.Schedule) > 0 {
		req.Steps = nil
	}
	proto.Merge(req, more)
	return req
}

func (r *rig) begin(settings string) {
	r.t.Helper()
	r.start(requestWith(r.t, settings))
	synctest.Wait()
}

func (r *rig) snapshot() (config *donav1.ConfigSnapshot) {
	r.view(func(tx store.ReadTx) error {
		s, err := r.plane.Build(tx, svc, nil)
		config = s.Config
		return err
	})
	return config
}

// behaviour is how a variant treats its calls, in percent.
type behaviour struct {
	failed, abandoned uint32
	latency           time.Duration
	code              string
}

// serve sends 100 calls a second, split by the published weights.
func (r *rig) serve(seconds int, canary, stable behaviour) {
	for range seconds {
		config := r.snapshot()
		for i, w := range config.Weights {
			b := stable
			if i == 0 {
				b = canary
			}
			calls := func(n uint32, success bool, took time.Duration) []*donav1.CallOutcome {
				return []*donav1.CallOutcome{{
					Variant: w.Variant, Count: n, Success: success, Code: b.code, LatencyUs: uint64(took.Microseconds()),
					ConfigVersion: config.Version, UnixMs: time.Now().UnixMilli(),
				}}[:min(n, 1)]
			}
			failed, abandoned, took := w.Weight*b.failed/100, w.Weight*b.abandoned/100, b.latency+5*time.Millisecond
			r.update(func(tx store.Tx) error {
				if err := r.c.ReportAbandoned(tx, svc, calls(abandoned, false, time.Second), time.Now()); err != nil {
					return err
				}
				return r.c.Report(tx, svc, append(calls(failed, false, took), calls(w.Weight-failed-abandoned, true, took)...), time.Now())
			})
		}
		r.wait(1)
	}
}

func (r *rig) healthy(seconds int) { r.serve(seconds, behaviour{}, behaviour{}) }

func (r *rig) wait(seconds int) {
	<-time.After(time.Duration(seconds) * time.Second)
	synctest.Wait()
}

func (r *rig) open(calls ...*donav1.OpenCalls) {
	r.update(func(tx store.Tx) error { return r.c.ReportOpen(tx, svc, "client", calls) })
}

// want checks the state, and the weights and quarantine that clients receive.
func (r *rig) want(want string) {
	r.t.Helper()
	st, config := r.status(), r.snapshot()
	got := strings.TrimPrefix(st.State.String(), "STATE_")
	for _, w := range config.Weights {
		if w.Weight > 0 {
			got += fmt.Sprintf(" %s=%d", w.Variant, w.Weight)
		}
	}
	for _, v := range config.QuarantinedVariants {
		got += " !" + v
	}
	if got != want {
		r.t.Fatalf("got %q, want %q: %s", got, want, st.Reason)
	}
}

func (r *rig) wantAlarms(n int) {
	r.t.Helper()
	if alarms := r.c.Alarms(); len(alarms) != n || (r.status().Alarm != "") != (n > 0) {
		r.t.Fatalf("alarms %q and %q, want %d", alarms, r.status().Alarm, n)
	}
}

func (r *rig) do(action string) {
	r.t.Helper()
	if _, err := r.control(donav1.ControlRolloutRequest_Action(donav1.ControlRolloutRequest_Action_value["ACTION_"+action])); err != nil {
		r.t.Fatal(err)
	}
	synctest.Wait()
}

const (
	promoted       = "PROMOTED v2=100"
	rolledBack     = "ROLLED_BACK v1=100 !v2"
	sequentialGate = ` analysis{name:"errors" provider:"sequential" no_max_value:true}`
	promQuery      = `name:"q" prometheus_url:"http://127.0.0.1:9090" query:"q" `
)

func TestGates(t *testing.T) {
	const compare = "compare_stable:true "
	slow := behaviour{latency: time.Second}
	for _, c := range []struct {
		name, settings string
		canary, stable behaviour
		want           string
	}{
		{"healthy", "max_latency_ms:100 max_latency_ratio:2", behaviour{}, behaviour{}, promoted},
		{"slow", "max_latency_ms:100", slow, behaviour{}, rolledBack},
		{"slow without a gate", "", slow, behaviour{}, promoted},
		{"slower than stable", "max_latency_ratio:2", slow, behaviour{}, rolledBack},
		{"as slow as stable", "max_latency_ratio:2", slow, slow, promoted},
		{"abandoned on the canary", "", behaviour{abandoned: 40}, behaviour{}, rolledBack},
		{"always abandoned", "", behaviour{abandoned: 100}, behaviour{}, rolledBack},
		{"abandoned on both", "", behaviour{abandoned: 40}, behaviour{abandoned: 40}, promoted},
		{"404", `failure_statuses:"4xx"`, behaviour{code: "404"}, behaviour{}, rolledBack},
		{"404 excepted", `failure_statuses:"4xx" success_statuses:"404"`, behaviour{code: "404"}, behaviour{}, promoted},
		{"gRPC code", `failure_statuses:"NOT_FOUND"`, behaviour{code: "NotFound"}, behaviour{}, rolledBack},
		{"better than stable", compare, behaviour{failed: 12}, behaviour{failed: 60}, promoted},
		{"better than stable without comparison", "", behaviour{failed: 12}, behaviour{failed: 60}, rolledBack},
		{"worse than stable", compare, behaviour{failed: 40}, behaviour{failed: 12}, rolledBack},
		{"over a fractional limit", "max_error_percent:3 max_error_fraction:10", behaviour{failed: 4}, behaviour{}, rolledBack},
	} {
		for gate, more := range map[string]string{"threshold": "", "sequential": sequentialGate} {
			// Each fault starts in the first step, or only once the canary has all traffic.
			for _, steps := range []string{"25,100", "100"} {
				withRig(t, c.name+"/"+gate+"/"+steps, func(r *rig) {
					r.begin(c.settings + more + " steps:[" + steps + "]")
					for i := 0; i < 400 && rollout.Phase(r.record().State).Live(); i++ {
						r.serve(1, c.canary, c.stable)
					}
					r.want(c.want)
				})
			}
		}
	}
}

func TestSharedOutage(t *testing.T) {
	for _, gate := range []string{"", sequentialGate} {
		for _, after := range []int{3, 15} {
			withRig(t, fmt.Sprint(after, gate != ""), func(r *rig) {
				r.begin("compare_stable:true" + gate)
				r.healthy(after)
				r.serve(20, behaviour{failed: 100}, behaviour{failed: 100})
				if st := r.status(); st.State != donav1.RolloutStatus_STATE_HOLDING {
					r.t.Fatalf("during the outage: %v", st)
				}
				r.healthy(90)
				r.want(promoted)
			})
		}
	}
}

// No amount of traffic brings the rate of abandoned calls down to a limit of zero.
func TestAbandonedCallsWithZeroErrorLimit(t *testing.T) {
	const holding = "HOLDING v2=25 v1=75"
	// abandon starts a rollout whose canary has one abandoned call in each of its first seconds.
	abandon := func(r *rig, calls int) {
		r.start(request(func(req *donav1.StartRolloutRequest) { req.MaxErrorPercent = 0 }))
		synctest.Wait()
		r.serve(calls, behaviour{abandoned: 4}, behaviour{})
	}
	withRig(t, "isolated calls hold the step for a minute", func(r *rig) {
		abandon(r, 2)
		r.healthy(40)
		r.want(holding)
		r.healthy(60)
		r.want(promoted)
	})
	withRig(t, "repeated calls keep holding it", func(r *rig) {
		abandon(r, 3)
		r.healthy(100)
		r.want(holding)
	})
	withRig(t, "one of few calls keeps holding it", func(r *rig) {
		abandon(r, 1)
		for range 50 {
			r.report("v2", 1, 0, r.snapshot().Version)
			r.wait(2)
		}
		r.want(holding)
	})
	withRig(t, "a call that still waits keeps holding it", func(r *rig) {
		abandon(r, 0)
		for second := range uint64(100) {
			r.healthy(1)
			r.open(&donav1.OpenCalls{Variant: "v2", Count: 1, WaitingMs: 1000 * second})
		}
		r.want(holding)
	})
}

func TestIncompleteEvidence(t *testing.T) {
	withRig(t, "late failures count", func(r *rig) {
		r.begin("")
		first := r.snapshot().Version
		r.healthy(12)
		r.want("PROGRESSING v2=100")
		r.report("v2", 14, 14, first)
		r.wait(1)
		r.want(rolledBack)
	})
	withRig(t, "late calls at a normal error rate neither breach nor pass", func(r *rig) {
		r.begin("")
		first := r.snapshot().Version
		r.healthy(10)
		r.report("v2", 1000, 10, first)
		r.wait(12)
		r.want("HOLDING v2=100")
	})
	withRig(t, "unmeasured latency does not pass the latency gate", func(r *rig) {
		r.begin("max_latency_ms:100")
		r.serve(12, behaviour{latency: -5 * time.Millisecond}, behaviour{})
		r.want("HOLDING v2=25 v1=75")
	})
	withRig(t, "one abandoned call is not a breach", func(r *rig) {
		r.begin("schedule:[{basis_points:100},{basis_points:10000}]")
		r.serve(1, behaviour{abandoned: 100}, behaviour{})
		r.healthy(40)
		r.want(promoted)
	})
	withRig(t, "a slow failure does not excuse the calls still waiting", func(r *rig) {
		r.begin("")
		r.healthy(8)
		r.update(func(tx store.Tx) error {
			return r.c.Report(tx, svc, []*donav1.CallOutcome{{Variant: "v2", LatencyUs: 8e6, UnixMs: time.Now().UnixMilli()}}, time.Now())
		})
		r.open(&donav1.OpenCalls{Variant: "v2", Count: 60, WaitingMs: 4000})
		r.healthy(3)
		r.want("HOLDING v2=25 v1=75")
	})
	withRig(t, "reports from before a host outage do not promote", func(r *rig) {
		r.begin("steps:100")
		r.healthy(8)
		r.stop()
		r.wait(35)
		r.run1()
		r.wait(20)
		r.want("HOLDING v2=100")
		r.healthy(2)
		r.want(promoted)
	})
	withRig(t, "turning bad late", func(r *rig) {
		r.begin("")
		r.report("v2", 72_000, 0, r.snapshot().Version)
		r.healthy(9)
		r.serve(1, behaviour{failed: 100}, behaviour{})
		r.want("HOLDING v2=25 v1=75")
		r.serve(2, behaviour{failed: 100}, behaviour{})
		r.want(rolledBack)
	})
	withRig(t, "callers without a deadline all hang", func(r *rig) {
		r.begin("")
		r.healthy(6)
		for age := range uint64(32) {
			r.open(&donav1.OpenCalls{Variant: "v2", Count: 8, WaitingMs: 1000 * (age + 1)})
			if r.wait(1); age == 20 {
				r.want("HOLDING v2=25 v1=75")
			}
		}
		r.want(rolledBack)
	})
	for name, calls := range map[string][]*donav1.OpenCalls{
		"streams":    {{Variant: "v2", Count: 200, Streaming: true}},
		"long polls": {{Variant: "v2", Count: 25}, {Variant: "v1", Count: 75}},
	} {
		withRig(t, name, func(r *rig) {
			r.begin("hang_seconds:5" + sequentialGate)
			for range 30 {
				for _, c := range calls {
					c.WaitingMs += 1000
				}
				if r.open(calls...); name == "streams" {
					r.wait(1)
				} else {
					r.healthy(1)
				}
			}
			r.want(promoted)
		})
	}
}

func TestCrashes(t *testing.T) {
	for _, c := range []struct {
		name, settings string
		reason         session.Reason
		times, away    int
		sameProcess    bool
		want           string
	}{
		{"crash loop", "", session.Broken, 2, 6, false, rolledBack},
		{"one crash", "", session.Broken, 1, 6, false, promoted},
		{"none tolerated", "max_crashes:0", session.Expired, 1, 6, false, rolledBack},
		{"lost connections", "max_crashes:0", session.Broken, 3, 6, true, promoted},
		{"slow graceful restarts", "max_crashes:0", session.Goodbye, 3, 60, false, promoted},
		{"scaled to zero", "", session.Goodbye, 1, 130, false, rolledBack},
	} {
		withRig(t, c.name, func(r *rig) {
			r.begin(c.settings)
			for range c.times {
				r.healthy(4)
				r.down("v2", "eu", c.reason)
				if r.wait(c.away); c.sameProcess {
					r.instances--
				}
				r.up("v2", "eu")
			}
			r.healthy(25)
			r.want(c.want)
		})
	}
}

func TestTrafficGoesToAVariantThatServes(t *testing.T) {
	deferRollback := func(r *rig) {
		r.begin("steps:100")
		r.down("v1", "eu", session.Goodbye)
		r.serve(3, behaviour{failed: 10}, behaviour{})
		r.want("HOLDING v2=100")
		r.wantAlarms(1)
	}
	withRig(t, "canary exits at 100%", func(r *rig) {
		r.begin("steps:100")
		r.down("v2", "eu", session.Broken)
		r.want("PROGRESSING v1=100")
	})
	withRig(t, "rollback completes when stable returns", func(r *rig) {
		deferRollback(r)
		r.healthy(60)
		r.do("ABORT")
		r.up("v1", "eu")
		r.want("HOLDING v1=100")
		r.wait(1)
		r.want(rolledBack)
		r.wantAlarms(0)
	})
	for stable, want := range map[string]string{"v1": "PROMOTED v3=100 !v2", "v2": "PROMOTED v3=100"} {
		withRig(t, "fix against "+stable, func(r *rig) {
			deferRollback(r)
			r.begin(`canary_variant:"v3" stable_variant:"` + stable + `"`)
			r.want("PENDING v2=100")
			r.up("v3", "eu")
			r.healthy(25)
			r.want(want)
		})
	}
	withRig(t, "stable fails every call", func(r *rig) {
		r.begin("")
		r.serve(3, behaviour{failed: 12}, behaviour{failed: 100})
		r.want("HOLDING v2=25 v1=75")
		r.healthy(2)
		r.want(rolledBack)
	})
	withRig(t, "stable exists only outside the residency policy", func(r *rig) {
		r.up("v1", "us")
		policy := &donav1.SetServicePolicyRequest{Service: svc, Residency: &donav1.ResidencyPolicy{AllowedRegions: []string{"eu"}}}
		if err := r.plane.SetPolicy(r.ctx, "local:dev", policy, nil, nil); err != nil {
			r.t.Fatal(err)
		}
		deferRollback(r)
	})
	withRig(t, "stable left one region", func(r *rig) {
		r.up("v1", "us")
		r.begin("")
		r.down("v1", "eu", session.Goodbye)
		r.do("ABORT")
		if r.want("HOLDING v1=100"); !r.snapshot().Weights[0].Standby {
			r.t.Fatal("nothing serves requests that are restricted to eu")
		}
		r.up("v1", "eu")
		r.wait(1)
		r.want("ABORTED v1=100")
	})
	withRig(t, "rollback before the first step", func(r *rig) {
		r.begin(`canary_variant:"v3"`)
		r.do("PAUSE")
		r.down("v1", "eu", session.Goodbye)
		r.up("v3", "eu")
		r.do("ROLLBACK")
		r.want("HOLDING v3=100")
	})
	withRig(t, "rollback after promotion", func(r *rig) {
		r.begin("")
		r.healthy(21)
		r.want(promoted)
		r.down("v1", "eu", session.Goodbye)
		r.do("ROLLBACK")
		r.want("HOLDING v2=100")
		r.up("v1", "eu")
		r.wait(1)
		r.want(rolledBack)
	})
}

func TestRollbackIsVerified(t *testing.T) {
	const reinstated = "HOLDING v2=99 v1=1"
	flawed, broken := behaviour{failed: 10}, behaviour{failed: 100}
	rollBack := func(r *rig, settings string, canary behaviour) {
		r.begin("steps:100 " + settings)
		r.serve(1, canary, behaviour{})
		r.want(rolledBack)
	}
	for name, then := range map[string]func(*rig){
		"stable recovers": func(r *rig) { r.serve(10, flawed, behaviour{}) },
		"stable restarts": func(r *rig) {
			r.down("v1", "eu", session.Goodbye)
			r.wait(1)
			r.want("HOLDING v2=100")
			r.up("v1", "eu")
			r.wait(1)
		},
		"canary fails too": func(r *rig) { r.serve(30, broken, broken) },
		"canary exits": func(r *rig) {
			r.down("v2", "eu", session.Goodbye)
			r.serve(10, flawed, broken)
		},
		"operator retries": func(r *rig) {
			r.do("ROLLBACK")
			r.serve(3, flawed, broken)
			r.want(reinstated)
			r.do("ROLLBACK")
			r.healthy(10)
		},
	} {
		withRig(t, name, func(r *rig) {
			rollBack(r, "", flawed)
			for range 25 {
				r.serve(3, flawed, broken)
				r.want(reinstated)
			}
			r.wantAlarms(1)
			then(r)
			r.want(rolledBack)
			r.wantAlarms(0)
		})
	}
	withRig(t, "stable loses its heartbeats but serves", func(r *rig) {
		rollBack(r, "", flawed)
		r.healthy(2)
		r.down("v1", "eu", session.Broken)
		for range 10 {
			r.healthy(1)
			r.want(rolledBack)
		}
	})
	withRig(t, "stable crashes on its first request", func(r *rig) {
		rollBack(r, "", flawed)
		r.down("v1", "eu", session.Broken)
		r.wait(1)
		r.want("HOLDING v2=100")
		r.up("v1", "eu")
		r.healthy(5)
		r.want(rolledBack)
	})
	withRig(t, "stable is far worse", func(r *rig) {
		rollBack(r, "", flawed)
		r.serve(3, flawed, behaviour{failed: 80})
		r.want(reinstated)
	})
	withRig(t, "abort and rollback of an early step", func(r *rig) {
		r.begin("")
		r.healthy(5)
		r.do("ABORT")
		r.do("ROLLBACK")
		r.serve(3, behaviour{}, broken)
		r.want("HOLDING v2=25 v1=75")
		r.healthy(2)
		r.want(rolledBack)
	})
	for want, stable := range map[string]behaviour{reinstated: broken, "PENDING v1=100 !v2": {}} {
		withRig(t, "another rollout starts", func(r *rig) {
			rollBack(r, "", flawed)
			r.begin(`canary_variant:"v3"`)
			r.serve(6, flawed, stable)
			if r.want(want); r.record().Previous != nil {
				r.t.Fatal("the previous rollout is still stored")
			}
		})
	}
	withRig(t, "stable hangs after a promotion", func(r *rig) {
		r.begin("")
		r.healthy(21)
		r.do("ROLLBACK")
		r.serve(3, behaviour{}, behaviour{abandoned: 100})
		r.want(reinstated)
		r.up("v3", "eu")
		r.begin(`canary_variant:"v3" stable_variant:"v2"`)
		r.healthy(25)
		r.want("PROMOTED v3=100")
	})
	for name, before := range map[string]func(*rig){
		"stable has served": func(r *rig) { rollBack(r, "", flawed); r.healthy(5) },
		"period is over":    func(r *rig) { rollBack(r, "", flawed); r.wait(302) },
		"canary is as bad":  func(r *rig) { rollBack(r, "", broken) },
		"status is allowed": func(r *rig) { rollBack(r, `success_statuses:"503"`, flawed) },
		"weights were set": func(r *rig) {
			rollBack(r, "", flawed)
			req := &donav1.SetWeightsRequest{Service: svc, Shares: []*donav1.VariantShare{{Variant: "v1", BasisPoints: 10000}}}
			if err := r.c.SetWeights(r.ctx, "local:dev", req, func(store.ReadTx) error { return nil }); err != nil {
				r.t.Fatal(err)
			}
		},
	} {
		withRig(t, "final because "+name, func(r *rig) {
			before(r)
			for range 8 {
				r.serve(1, broken, behaviour{failed: 100, code: "503"})
				r.want(rolledBack)
			}
		})
	}
}

func TestControls(t *testing.T) {
	withRig(t, "schedule", func(r *rig) {
		r.begin("reshuffle:true schedule:[{seconds:2 approval:true},{basis_points:2550 seconds:30},{basis_points:10000}]" + sequentialGate)
		r.wait(700)
		r.want("PAUSED v1=100")
		r.wantAlarms(0)
		if w := r.snapshot().Weights; w[0].Standby {
			r.t.Fatalf("a canary that awaits its approval would serve if stable stopped: %v", w)
		}
		r.do("APPROVE")
		r.healthy(25)
		r.want("PROGRESSING v2=25 v1=75")
		if w := r.snapshot().Weights; w[0].BasisPoints != 2550 || w[1].BasisPoints != 7450 || w[0].Salt != r.status().Id {
			r.t.Fatalf("weights %v", w)
		}
		r.healthy(20)
		r.want(promoted)
	})
	withRig(t, "deadline alarm", func(r *rig) {
		r.begin("")
		r.wait(620)
		r.want("HOLDING v2=25 v1=75")
		r.wantAlarms(1)
		r.healthy(3)
		r.wantAlarms(0)
	})
	withRig(t, "deadline abort", func(r *rig) {
		r.begin(`canary_variant:"v3" progress_deadline_seconds:5 abort_on_deadline:true`)
		r.wait(6)
		r.want("ABORTED v1=100")
	})
	withRig(t, "abort lists flags and rollback ends them", func(r *rig) {
		rule := &donav1.FlagRule{Service: svc, Flag: "beta", RolloutFraction: 10, RolloutVariant: "v2"}
		if err := r.plane.Flags.Set(r.ctx, "local:dev", &donav1.SetFlagRequest{Rule: rule}); err != nil {
			r.t.Fatal(err)
		}
		r.begin("")
		if r.do("ABORT"); !slices.Equal(r.status().CanaryFlags, []string{"beta"}) {
			r.t.Fatalf("status %v", r.status())
		}
		r.do("ROLLBACK")
		r.want(rolledBack)
	})
	withRig(t, "weights", func(r *rig) {
		set := func(variant string) error {
			shares := []*donav1.VariantShare{{Variant: variant, BasisPoints: 1050}, {Variant: "v1", BasisPoints: 8950}}
			return r.c.SetWeights(r.ctx, "local:dev", &donav1.SetWeightsRequest{Service: svc, Shares: shares}, func(store.ReadTx) error { return nil })
		}
		r.begin("")
		during := set("v2")
		r.do("ABORT")
		if absent, valid := set("v3"), set("v2"); !refusal.Is(during, refusal.Precondition) || !refusal.Is(absent, refusal.Precondition) || valid != nil {
			r.t.Fatalf("during a rollout: %v; without endpoints: %v; valid: %v", during, absent, valid)
		}
		r.want("ABORTED v2=10 v1=90")
	})
	withRig(t, "hold new variants", func(r *rig) {
		if err := r.plane.SetPolicy(r.ctx, "local:dev", &donav1.SetServicePolicyRequest{Service: svc, HoldNewVariants: new(false)}, nil, nil); err != nil {
			r.t.Fatal(err)
		}
		policy := &donav1.SetServicePolicyRequest{Service: svc, HoldNewVariants: proto.Bool(true)}
		if err := r.plane.SetPolicy(r.ctx, "local:dev", policy, nil, nil); !refusal.Is(err, refusal.Precondition) {
			r.t.Fatalf("with two variants serving: %v", err)
		}
		r.down("v1", "eu", session.Goodbye)
		r.down("v2", "eu", session.Goodbye)
		if err := r.plane.SetPolicy(r.ctx, "local:dev", policy, nil, nil); err != nil {
			r.t.Fatal(err)
		}
		r.up("v1", "eu")
		r.up("v2", "eu")
		if weights, _ := r.weights(); weights != "v1=100" {
			r.t.Fatalf("weights %s", weights)
		}
	})
}

func TestQueryTolerances(t *testing.T) {
	for _, c := range []struct {
		name, query string
		first       float64 // the query's value at first; later it is 0.4
		seconds     int
		want        string // 8 s after that
	}{
		{"no tolerance", "", 0.6, 2, rolledBack},
		{"within the failure limit", "failure_limit:3", 0.6, 2, "PROGRESSING v2=100"},
		{"over the failure limit", "failure_limit:3", 0.6, 9, rolledBack},
		{"within the initial delay", "initial_delay_seconds:15", 0.6, 13, "PROGRESSING v2=100"},
		{"after the initial delay", "initial_delay_seconds:15", 0.6, 17, rolledBack},
		{"in a skipped step", "skip_steps:1", 0.6, 8, "PROGRESSING v2=100"},
		{"time without data does not count", "", math.NaN(), 20, "PROGRESSING v2=25 v1=75"},
		{"min_value without has_min_value", "min_value:0.3", 0.1, 2, rolledBack},
	} {
		withRig(t, c.name, func(r *rig) {
			r.analyzer.say("q", rollout.Measurement{Value: c.first, HasValue: true})
			r.begin("analysis{max_value:0.5 " + promQuery + c.query + "}")
			r.healthy(c.seconds)
			r.analyzer.say("q", rollout.Measurement{Value: 0.4, HasValue: true})
			r.healthy(8)
			r.want(c.want)
		})
	}
}

func TestInvalidSettingsNameTheirField(t *testing.T) {
	for settings, field := range map[string]string{
		"steps:100 schedule{basis_points:10000}":                   "schedule",
		"schedule:[{basis_points:50}]":                             "schedule[0].basis_points",
		"schedule:[{},{},{basis_points:10000}]":                    "schedule[1].basis_points",
		"schedule{basis_points:10000 seconds:90000}":               "schedule[0].seconds",
		"max_error_percent:100 max_error_fraction:1":               "max_error_fraction",
		"max_latency_ratio:nan":                                    "max_latency_ratio",
		"max_latency_ms:5 latency_percentile:0.99":                 "latency_percentile",
		"latency_percentile:99":                                    "latency_percentile",
		`failure_statuses:"40x"`:                                   "failure_statuses[0]",
		`failure_statuses:"404" success_statuses:"4xx"`:            "failure_statuses[0]",
		"max_crashes:51":                                           "max_crashes",
		"analysis{" + promQuery + "min_value:0.99}":                "analysis[0].min_value",
		"analysis{" + promQuery + "skip_steps:2}":                  "analysis[0].skip_steps",
		`analysis{name:"e" provider:"sequential" failure_limit:1}`: "analysis[0].failure_limit",
	} {
		if err := rollout.CheckStart(requestWith(t, settings)); !refusal.Is(err, refusal.Invalid) || !strings.HasPrefix(err.Error(), field+" ") {
			t.Errorf("%s: got %v, want an error about %s", settings, err, field)
		}
	}
}
