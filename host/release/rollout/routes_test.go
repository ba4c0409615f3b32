package rollout_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/routing/mirror"
)

const payRoute = ` routes{name:"pay" path_prefix:"/shop.Pay"}`

// flow is the traffic of one route: calls per second, and each variant's error rate.
type flow struct {
	route          string
	perSecond      int
	canary, stable float64
}

func (r *rig) send(calls ...*donav1.CallOutcome) {
	version := r.record().WeightsVersion
	for _, c := range calls {
		c.ConfigVersion, c.UnixMs = version, time.Now().UnixMilli()
	}
	r.update(func(tx store.Tx) error { return r.c.Report(tx, svc, calls, time.Now()) })
}

// drive sends each second's flows, split at random by the weights, while the rollout is live.
func (r *rig) drive(seed uint64, seconds int, flows func(second int) []flow) {
	random := rand.New(rand.NewPCG(1, seed))
	for i := 0; i < seconds && rollout.Phase(r.record().State).Live(); i++ {
		share := int(r.snapshot().Weights[0].Weight)
		var calls []*donav1.CallOutcome
		for _, f := range flows(i) {
			for range f.perSecond {
				c, rate := &donav1.CallOutcome{Variant: "v1", Route: f.route, LatencyUs: 1, Code: "Internal"}, f.stable
				if random.IntN(100) < share {
					c.Variant, rate = "v2", f.canary
				}
				if c.Success = random.Float64() >= rate; c.Success {
					c.Code = "OK"
				}
				calls = append(calls, c)
			}
		}
		r.send(calls...)
		r.wait(1)
	}
}

func (r *rig) wantReason(part string) {
	r.t.Helper()
	if got := r.status().Reason; !strings.Contains(got, part) {
		r.t.Fatalf("reason %q lacks %q", got, part)
	}
}

func TestRoutes(t *testing.T) {
	const method, holding = "/shop.Pay/Charge", "HOLDING v2=100"
	for _, c := range []struct {
		name, settings string
		flow           flow
		from           int // the second at which its errors start
		want, reason   string
	}{
		{"healthy", payRoute, flow{"pay", 2, 0, 0}, 0, promoted, ""},
		{"fails on the canary", payRoute, flow{"pay", 2, 1, 0}, 0, rolledBack, "built-in routes: pay: "},
		{"fails only at 100%", payRoute, flow{"pay", 2, 1, 0}, 34, rolledBack, "pay: "},
		{"fails half as often on stable", payRoute + " step_seconds:90", flow{"pay", 3, 1, 0.5}, 0, rolledBack, "pay: "},
		{"fails on both", payRoute, flow{"pay", 2, 1, 1}, 0, promoted, ""},
		{"sometimes fails on both", payRoute, flow{"pay", 4, 0.4, 0.4}, 0, promoted, ""},
		{"fails on both from the 50% step", payRoute + " step_seconds:60", flow{"pay", 2, 1, 1}, 120, promoted, ""},
		{"fails on both from the 100% step", payRoute, flow{"pay", 2, 1, 1}, 34, promoted, ""},
		{"not reported", payRoute, flow{"", 2, 0, 0}, 0, holding, "pay: 0 of 20 required requests; xDS clients report no routes"},
		{"not declared", "", flow{"pay", 2, 1, 0}, 0, promoted, ""},
		{"method fails", "", flow{method, 2, 1, 0}, 0, rolledBack, method + ": "},
		{"method fails only at 100%", "", flow{method, 2, 1, 0}, 31, rolledBack, method + ": "},
		{"method fails on both from the 100% step", "", flow{method, 2, 1, 1}, 34, promoted, ""},
		{"method fails on both", "", flow{method, 2, 1, 1}, 0, promoted, ""},
		{"method counts for its route", payRoute, flow{method, 2, 0, 0}, 0, promoted, ""},
		{"method of another route", payRoute, flow{"/shop.Payments/List", 2, 0, 0}, 0, holding, "pay: 0 of 20"},
	} {
		withRig(t, c.name, func(r *rig) {
			r.begin("steps:[5,25,50,100]" + c.settings + sequentialGate + " max_error_percent:20")
			r.drive(1, 400, func(second int) []flow {
				f := c.flow
				if second < c.from {
					f.canary, f.stable = 0, 0
				}
				return []flow{f, {"", 30, 0, 0}, {"", 300 * min(1, max(0, 9-second)), 0, 0}}
			})
			r.want(c.want)
			r.wantReason(c.reason)
		})
	}
}

func TestRouteEvidenceSpansSteps(t *testing.T) {
	withRig(t, "three failures a step", func(r *rig) {
		r.begin("steps:[5,10,15,100]" + payRoute)
		if routes := r.snapshot().Weights[0].Routes; len(routes) != 1 || routes[0].Name != "pay" {
			r.t.Fatalf("routes in the snapshot: %v", routes)
		}
		for _, want := range []string{"PROGRESSING v2=10 v1=90", rolledBack} {
			r.send(&donav1.CallOutcome{Variant: "v2", Route: "pay", Count: 3},
				&donav1.CallOutcome{Variant: "v2", Success: true, Count: 500},
				&donav1.CallOutcome{Variant: "v1", Route: "pay", Success: true, Count: 50})
			r.wait(10)
			r.want(want)
		}
		r.wantReason("pay: 6 of 6 requests failed (limit 5%, stable 0 of 100)")
		if routes := r.snapshot().Weights[0].Routes; len(routes) != 0 {
			r.t.Fatalf("routes after the rollout: %v", routes)
		}
	})
}

func TestSnapshotsCarryRoutes(t *testing.T) {
	withRig(t, "in deltas and last-resort weights", func(r *rig) {
		build := func() (s *service.Snapshot) {
			r.view(func(tx store.ReadTx) (err error) { s, err = r.plane.Build(tx, svc, nil); return err })
			return s
		}
		base := build()
		held, err := mirror.Full(base.Config)
		if err != nil {
			r.t.Fatal(err)
		}
		r.begin(payRoute)
		r.up("v3", "eu")
		r.down("v1", "eu", session.Broken)
		r.down("v2", "eu", session.Broken)
		if held, err = held.Apply(service.Delta(base, build())); err != nil {
			r.t.Fatal(err)
		}
		for _, weights := range [][]*donav1.VariantWeight{held.Config().Weights, held.Config().GetLastResort().GetWeights()} {
			if len(weights) == 0 || len(weights[0].Routes) != 1 {
				r.t.Fatalf("snapshot %v", held.Config())
			}
		}
	})
}

func TestRandomMethodNames(t *testing.T) {
	for name, c := range map[string]struct {
		scanner, method float64 // error rates
		want            string
	}{
		"rejected, healthy canary": {1, 0, promoted},
		"rejected, broken method":  {1, 1, rolledBack},
		"served, broken method":    {0, 1, rolledBack},
	} {
		withRig(t, name, func(r *rig) {
			r.begin("steps:[25,50,100] step_seconds:15 max_error_percent:60")
			r.drive(1, 100, func(second int) []flow {
				flows := []flow{{"", 300, 0, 0}, {"/shop.Pay/Charge", 4 * min(1, second/3), c.method, 0}}
				for i := range 120 {
					flows = append(flows, flow{fmt.Sprintf("/x.%d/%d", second, i), 1, c.scanner, c.scanner})
				}
				return flows
			})
			r.want(c.want)
			var counts statev1.StepCounts
			r.view(func(tx store.ReadTx) error { _, err := store.Load(tx, "svc/"+svc+"/counts", &counts); return err })
			if len(counts.Routes) != 100 {
				r.t.Fatalf("%d methods are tracked", len(counts.Routes))
			}
		})
	}
}

// TestSimulatedRoutes is a small sample of the rollout benchmark.
func TestSimulatedRoutes(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	settings := "steps:[5,25,50,100] step_seconds:30" + sequentialGate
	var healthy []flow
	for i := range 16 {
		settings += fmt.Sprintf(` routes{name:"r%d" path_prefix:"/r%[1]d"}`, i)
		healthy = append(healthy, flow{fmt.Sprint("r", i), 2 + i*2/3, 0.01, 0.01})
	}
	broken := append([]flow{{"r0", 2, 1, 0.01}}, healthy[1:]...)
	for seed := range uint64(10) {
		for want, flows := range map[string][]flow{promoted: healthy, rolledBack: broken} {
			withRig(t, fmt.Sprint(want, seed), func(r *rig) {
				r.begin(settings)
				r.drive(seed, 3600, func(int) []flow { return flows })
				r.want(want)
			})
		}
	}
}

func TestWarmup(t *testing.T) {
	const first = "PROGRESSING v2=25 v1=75"
	cold, dead := behaviour{failed: 80, abandoned: 12, latency: time.Second}, behaviour{failed: 100}
	for _, gate := range []string{"", sequentialGate} {
		settings := "warmup_seconds:20 max_latency_ms:300 progress_deadline_seconds:5 abort_on_deadline:true" + gate
		withRig(t, "cold start"+gate, func(r *rig) {
			r.begin(settings)
			r.wait(3) // the warm-up starts with the first call
			r.serve(19, cold, behaviour{})
			r.want(first)
			r.wantReason("warming up: 1s left")
			r.healthy(2)
			r.send(&donav1.CallOutcome{Variant: "v2", LatencyUs: 8e6, Count: 50}) // began during it
			r.healthy(3)
			r.want(first)
			r.healthy(20)
			r.want(promoted)
		})
		withRig(t, "still bad afterwards"+gate, func(r *rig) {
			r.begin(settings)
			r.serve(23, cold, behaviour{})
			r.want(rolledBack)
		})
	}
	for want, stable := range map[string]behaviour{rolledBack: {}, first: dead} {
		withRig(t, "no success", func(r *rig) {
			r.begin("warmup_seconds:300")
			r.serve(29, dead, stable)
			r.want(first)
			r.serve(2, dead, stable)
			r.want(want)
		})
	}
	withRig(t, "calls at 0% do not use it up", func(r *rig) {
		r.begin("warmup_seconds:5 schedule:[{seconds:2},{basis_points:2500},{basis_points:10000}]")
		r.send(&donav1.CallOutcome{Variant: "v2"})
		r.wait(5)
		r.want("PROGRESSING v1=100")
		r.wait(2)
		r.serve(5, cold, behaviour{})
		r.want(first)
	})
	withRig(t, "calls that never end start it", func(r *rig) {
		r.begin("warmup_seconds:20 hang_seconds:5")
		for age := range uint64(26) {
			r.open(&donav1.OpenCalls{Variant: "v2", Count: 8, WaitingMs: 1000 * age})
			if r.wait(1); age == 22 {
				r.want(first)
			}
		}
		r.want(rolledBack)
	})
	withRig(t, "crashes count", func(r *rig) {
		r.begin("warmup_seconds:300 max_crashes:0")
		r.healthy(2)
		r.down("v2", "eu", session.Expired)
		r.wait(6)
		r.up("v2", "eu")
		r.healthy(2)
		r.want(rolledBack)
		r.wantReason("crash")
	})
}

func TestLatencyWaitsForTheMinimum(t *testing.T) {
	for slow, want := range map[uint32]string{9: "PROGRESSING v2=25 v1=75", 50: "PROGRESSING v2=25 v1=75", 51: rolledBack} {
		for _, compare := range []string{"", "compare_stable:true"} {
			withRig(t, fmt.Sprint(slow, cmp.Or(compare, "absolute")), func(r *rig) {
				r.begin("max_latency_ms:300 min_requests:1000 " + compare)
				r.send(&donav1.CallOutcome{Variant: "v2", Success: true, LatencyUs: 600e3, Count: slow},
					&donav1.CallOutcome{Variant: "v1", Success: true, LatencyUs: 10e3, Count: 200})
				r.wait(2)
				if r.want(want); want != rolledBack {
					r.healthy(60)
					r.want(promoted)
				}
			})
		}
	}
}
