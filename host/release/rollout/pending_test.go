package rollout_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	pending    = "PENDING v1=100"
	exitStatus = "the command exited: exit status 3"
	notFound   = "GET /up returned status 404"
)

// failing registers an endpoint of v2 that has crashed, or else is still starting.
func (r *rig) failing(region string, crashed bool) {
	beat := &donav1.EndpointHeartbeat{EndpointId: "v2" + region, Address: "127.0.0.1:1", Variant: "v2", Region: region, Draining: true, Failure: notFound}
	if crashed {
		beat.Failed, beat.Failure = true, exitStatus
	}
	r.update(func(tx store.Tx) error {
		return r.plane.Registered(tx, &statev1.Lease{Scope: svc, Id: beat.EndpointId}, nil, beat)
	})
	if crashed {
		r.down("v2", region, session.Goodbye)
	}
}

// editRecord changes the stored rollout, to get one that Start does not accept from a caller.
func (r *rig) editRecord(edit func(*statev1.Rollout)) {
	record := r.record()
	edit(record)
	r.update(func(tx store.Tx) error { return store.Save(tx, "svc/"+svc+"/rollout", record) })
}

func (r *rig) beginAutomatic(settings string) {
	r.begin(settings)
	r.editRecord(func(record *statev1.Rollout) { record.Spec.Auto = true })
}

func (r *rig) wantBecause(want, text string) {
	r.t.Helper()
	r.want(want)
	if reason := r.status().Reason; !strings.Contains(reason, text) {
		r.t.Fatalf("the reason lacks %q: %s", text, reason)
	}
}

func TestCanaryThatDoesNotStart(t *testing.T) {
	run := func(name string, test func(r *rig)) {
		withRig(t, name, func(r *rig) {
			r.down("v2", "eu", session.Goodbye)
			test(r)
		})
	}
	run("no crash is tolerated", func(r *rig) {
		r.begin("max_crashes:0")
		r.do("PAUSE")
		r.failing("eu", true)
		r.wait(1)
		r.wantBecause(rolledBack, exitStatus)
	})
	for _, instances := range []int{1, 3} {
		run(fmt.Sprint(instances, " exit and do not return"), func(r *rig) {
			r.begin("")
			for i := range instances {
				r.failing(fmt.Sprint("r", i), true)
			}
			r.wait(10)
			r.wantBecause(pending, exitStatus)
			r.wait(7)
			r.wantBecause(rolledBack, exitStatus)

			r.begin("retry:true max_crashes:0")
			r.wait(30)
			r.want(pending)
		})
	}
	run("one crash and a slow restart", func(r *rig) {
		r.begin("")
		r.failing("eu", true)
		r.wait(2)
		r.failing("eu", false)
		r.wait(120)
		r.wantBecause(pending, notFound)
		r.up("v2", "eu")
		r.healthy(25)
		r.want(promoted)
		if n := r.status().CanaryCrashes; n != 1 {
			r.t.Errorf("%d crashes", n)
		}
	})
	run("never healthy, started by hand", func(r *rig) {
		r.begin("progress_deadline_seconds:60")
		r.failing("eu", false)
		r.wait(70)
		r.wantBecause(pending, notFound)
		r.wantAlarms(1)
	})
	run("never healthy, automatic", func(r *rig) {
		r.beginAutomatic("progress_deadline_seconds:60")
		r.failing("eu", false)
		r.wait(59)
		r.want(pending)
		r.wait(2)
		r.wantBecause(rolledBack, notFound)
	})
}

func TestCapacity(t *testing.T) {
	run := func(name string, test func(r *rig)) {
		withRig(t, name, func(r *rig) {
			r.up("v1", "b")
			r.up("v1", "c")
			test(r)
		})
	}
	run("required", func(r *rig) {
		r.begin("min_capacity_percent:100 progress_deadline_seconds:60")
		r.healthy(100)
		r.wantBecause(firstStep, "v2 has 1 of the 3 endpoints required for 100%")
		r.wantAlarms(1)
		r.up("v2", "b")
		r.healthy(2)
		r.wantBecause(firstStep, "2 of the 3")
		r.up("v2", "c")
		r.healthy(13)
		r.want(promoted)
	})
	run("the earlier step is still checked", func(r *rig) {
		r.begin("min_capacity_percent:50")
		r.healthy(20)
		r.wantBecause(firstStep, "1 of the 2")
		r.serve(5, behaviour{failed: 100}, behaviour{})
		r.want(rolledBack)
	})
	run("an operator overrides it", func(r *rig) {
		r.begin("min_capacity_percent:100 steps:[50,100]")
		r.wait(30)
		r.wantBecause(pending, "1 of the 2 endpoints required for 50%")
		r.do("PROMOTE_STEP")
		r.want("PROGRESSING v2=50 v1=50")
		r.do("PROMOTE_STEP")
		r.want("PROGRESSING v2=100")
	})
	run("turned off", func(r *rig) {
		r.begin("min_capacity_percent:0")
		r.healthy(21)
		r.want(promoted)
	})
	run("by default it waits once, for as long as endpoints arrive", func(r *rig) {
		r.begin("steps:[70,80,100] progress_deadline_seconds:5 abort_on_deadline:true")
		r.wait(8)
		r.up("v2", "b")
		r.wait(8)
		r.want(pending)
		r.healthy(4)
		r.wantBecause("PROGRESSING v2=70 v1=30", "continuing with 2 of 3 endpoints")
		r.healthy(30)
		r.want(promoted)
	})
	run("by default a canary that has stopped growing is not delayed", func(r *rig) {
		r.begin("")
		r.healthy(10)
		r.wantBecause("PROGRESSING v2=100", "continuing with 1 of 3 endpoints")
	})
	run("automatic", func(r *rig) {
		r.beginAutomatic("progress_deadline_seconds:60")
		r.healthy(100)
		r.failing("b", false) // a late instance gets the whole deadline to start
		r.healthy(58)
		r.wantBecause(firstStep, notFound)
		r.healthy(4)
		r.wantBecause(rolledBack, notFound)
	})
}

func TestNoTraffic(t *testing.T) {
	const settings = `no_traffic:true max_latency_ms:100 max_latency_ratio:2 analysis{` + promQuery + `max_value:1}`
	for _, gate := range []string{"", sequentialGate} {
		run := func(name, want string, value float64, during func(r *rig)) {
			withRig(t, name, func(r *rig) {
				r.analyzer.say("q", rollout.Measurement{Value: value, HasValue: value >= 0})
				r.begin(settings + gate)
				during(r)
				r.wait(30)
				r.want(want)
			})
		}
		idle := func(*rig) {}
		run("passes", promoted, 0, idle)
		run("breaches", rolledBack, 2, idle)
		run("no data", "HOLDING v2=25 v1=75", -1, idle)
		run("failures", rolledBack, 0, func(r *rig) { r.serve(3, behaviour{failed: 100}, behaviour{}) })
		run("crash", rolledBack, 0, func(r *rig) { r.failing("eu", true) })
	}
	withRig(t, "approval", func(r *rig) {
		r.begin("no_traffic:true schedule{basis_points:10000 approval:true}")
		r.wait(12)
		r.do("APPROVE")
		r.wait(1)
		r.want(promoted)
	})
}

func TestInvalidSettingsAreRejectedByName(t *testing.T) {
	query := func(more string) string { return `analysis{name:"t" provider:"exec" ` + more + `}` }
	for settings, field := range map[string]string{
		`no_traffic:true`: "no_traffic",
		`no_traffic:true ` + query("advisory:true") + sequentialGate:        "no_traffic",
		`no_traffic:true warmup_seconds:1 ` + query(""):                     "no_traffic",
		`min_capacity_percent:101`:                                          "min_capacity_percent",
		`warmup_seconds:86401`:                                              "warmup_seconds",
		`standby_seconds:2592001`:                                           "standby_seconds",
		`routes{name:"/a" path_prefix:"/"}`:                                 "routes[0].name",
		`routes{name:"a" path_prefix:"/a/*"}`:                               "routes[0].path_prefix",
		`routes{name:"a" path_prefix:"/a?b"}`:                               "routes[0].path_prefix",
		`routes{name:"a" path_prefix:"/" method:"GET,PUT"}`:                 "routes[0].method",
		`routes{name:"a" path_prefix:"/"} routes{name:"b" path_prefix:"/"}`: "routes[1]",
		strings.Repeat(`routes{name:"a" path_prefix:"/"}`, 17):              "routes",
		query(`when:3`): "analysis[0].when",
		query(`when:WHEN_EACH_STEP timeout_ms:1800001`):                                          "analysis[0].timeout_ms",
		query(`when:WHEN_EACH_STEP interval_seconds:1`):                                          "analysis[0].interval_seconds",
		query(`when:WHEN_BEFORE_TRAFFIC skip_steps:1`):                                           "analysis[0].skip_steps",
		`analysis{name:"t" provider:"http-json" query:"{{canry}}"}`:                              "analysis[0].query",
		`analysis{name:"s" provider:"sequential" advisory:true}`:                                 "analysis[0].advisory",
		`analysis{` + promQuery + `config{fields{key:"numerator" value{string_value:"{{x}}"}}}}`: "analysis[0].config.numerator",
	} {
		err := rollout.CheckPlan(requestWith(t, settings))
		if invalid, ok := errors.AsType[*refusal.Error](err); !ok || invalid.Field != field {
			t.Errorf("%s: %v, want an error for %s", settings, err, field)
		}
	}
}
