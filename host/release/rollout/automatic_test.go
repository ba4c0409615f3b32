package rollout_test

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/encoding/prototext"

	"github.com/dodona-project/dodona/host/apply"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// releases runs two controllers over the real service plane, in virtual time.
type releases struct {
	*world
	endpointIDs map[string][]string // by variant
	registered  int
	deploying   bool // accessed only in transactions
	synced      *donav1.VariantStatus
	stopHosts   func()
	alarms      func() []string
}

func (r *releases) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *releases) startHosts() {
	ctx, cancel := context.WithCancel(r.ctx)
	var hosts sync.WaitGroup
	for _, id := range []string{"h1", "h2"} {
		c := rollout.New(rollout.Options{Store: r.store, Service: apply.RolloutPlane{Plane: r.plane}, Audit: r.log, Analyzer: r.analyzer, HostID: id, LastRestore: r.node().LastRestore,
			CheckIdle: func(store.ReadTx, string) error {
				if r.deploying {
					return refusal.New(refusal.Precondition, "a deployment is in progress")
				}
				return nil
			}})
		r.alarms = c.Alarms
		hosts.Go(func() { _ = c.Run(ctx) })
	}
	r.stopHosts = func() { cancel(); hosts.Wait() }
}

func (r *releases) register(variant string, b *donav1.EndpointHeartbeat) {
	r.registered++
	b.Service, b.Variant, b.EndpointId, b.Address = svc, variant, fmt.Sprint("e", r.registered), fmt.Sprint("127.0.0.1:", r.registered)
	r.endpointIDs[variant] = append(r.endpointIDs[variant], b.EndpointId)
	r.update(func(tx store.Tx) error {
		return r.plane.Registered(tx, &statev1.Lease{Scope: svc, Id: b.EndpointId}, nil, b)
	})
}

func (r *releases) deregister(variant string) {
	for _, id := range r.endpointIDs[variant] {
		r.update(func(tx store.Tx) error { return r.plane.Ended(tx, &statev1.Lease{Scope: svc, Id: id}, session.Goodbye) })
	}
	delete(r.endpointIDs, variant)
}

// describe returns "STATE OUTCOME [stop]: reason".
func (r *releases) describe(variant string) (text string) {
	r.view(func(tx store.ReadTx) error {
		st, err := r.c.VariantStatus(tx, svc, variant)
		text = strings.TrimPrefix(st.GetState().String(), "STATE_")
		if st.GetOutcome() != 0 {
			text += " " + strings.TrimPrefix(st.Outcome.String(), "OUTCOME_")
		}
		if st.GetStop() {
			text += " stop"
		}
		text += ": " + st.GetReason()
		return err
	})
	return text
}

// run executes one command of a script. "V is STATE OUTCOME[: part of the reason]" is an assertion.
func (r *releases) run(command string) {
	verb, arg, _ := strings.Cut(command, " ")
	if want, ok := strings.CutPrefix(arg, "is "); ok {
		state, reason, _ := strings.Cut(want, ": ")
		if got := r.describe(verb); !strings.HasPrefix(got, state+":") || !strings.Contains(got, reason) {
			r.t.Fatalf("%s: got %s; rollout: %s", command, got, r.status().GetReason())
		}
		return
	}
	if r.runFault(verb, arg) || r.runAccept(verb, arg) || r.runAfterPromotion(verb, arg) {
		return
	}
	if r.runBoundaries(verb, arg) {
		return
	}
	switch verb {
	case "auto": // on or off
		r.must(r.plane.SetPolicy(r.ctx, "local:dev", &donav1.SetServicePolicyRequest{Service: svc, HoldNewVariants: new(true)}, nil, nil))
		template := request(withQuery(latency()))
		template.CanaryVariant, template.StableVariant, template.Auto, template.StandbySeconds = "", "", arg == "on", new(uint32(60))
		r.update(func(tx store.Tx) error { return r.plane.PutRolloutTemplate(tx, svc, template) })
	case "up":
		for variant := range strings.FieldsSeq(arg) {
			variant, region, _ := strings.Cut(variant, "@")
			r.register(variant, &donav1.EndpointHeartbeat{Region: region})
		}
	case "sync":
		_, err := r.plane.Sync(r.ctx, &donav1.SyncEndpointsRequest{Source: "kube", Service: svc, Put: []*donav1.SyncedEndpoint{{Id: arg, Address: arg + ":80", Variant: arg}}})
		r.must(err)
	case "update": // STABLE [CANARY] [with OTHER FIELDS]
		variants, fields, _ := strings.Cut(arg, " with ")
		stable, canary, _ := strings.Cut(variants, " ")
		req := new(donav1.SyncVariantsRequest)
		r.must(prototext.Unmarshal([]byte(fields), req))
		req.Source, req.Service, req.Stable = "kube", svc, &donav1.SyncedVariant{Name: stable}
		if canary != "" {
			req.Canary = &donav1.SyncedVariant{Name: canary}
		}
		var err error
		r.synced, err = r.c.SyncVariants(r.ctx, "kube", req, func(tx store.Tx) error { return r.plane.DefaultToAutomatic(tx, svc, "kube") })
		r.must(err)
	case "template": // settings that an admin changes
		r.update(func(tx store.Tx) error {
			template, err := r.plane.RolloutTemplate(tx, svc)
			r.must(cmp.Or(err, apply.RolloutPlane{}.OverrideTemplate(template, arg)))
			return r.plane.PutRolloutTemplate(tx, svc, template)
		})
	case "reply": // part of the response to the last update
		if !strings.Contains(r.synced.String(), arg) {
			r.t.Fatalf("%s: got %v", command, r.synced)
		}
	case "split": // of the snapshot, in basis points
		var split []string
		r.view(func(tx store.ReadTx) error {
			s, err := r.plane.Build(tx, svc, nil)
			r.must(err)
			for _, w := range s.Config.Weights {
				split = append(split, fmt.Sprint(w.Variant, "=", cmp.Or(w.BasisPoints, 100*w.Weight)))
			}
			return nil
		})
		if strings.Join(split, " ") != arg {
			r.t.Fatalf("%s: got %v", command, split)
		}
	case "starting":
		r.register(arg, &donav1.EndpointHeartbeat{Draining: true, Failure: "status 404"})
	case "crash":
		r.register(arg, &donav1.EndpointHeartbeat{Draining: true, Failed: true, Failure: "exit status 3"})
		r.deregister(arg)
	case "down":
		r.deregister(arg)
	case "wait", "outage":
		if verb == "outage" {
			r.stopHosts()
			defer r.startHosts()
		}
		n, err := strconv.Atoi(arg)
		r.must(err)
		time.Sleep(time.Duration(n) * time.Second)
		synctest.Wait()
	case "release": // registers a variant and promotes its rollout
		for _, c := range []string{"up " + arg, "wait 3", "PROMOTE_ALL"} {
			r.run(c)
		}
	case "advance": // likewise, but step by step, so that the replaced variant may still get requests
		for _, c := range []string{"up " + arg, "wait 3", "PROMOTE_STEP", "PROMOTE_STEP"} {
			r.run(c)
		}
	case "start": // CANARY STABLE
		r.start(request(func(req *donav1.StartRolloutRequest) { req.CanaryVariant, req.StableVariant, _ = strings.Cut(arg, " ") }))
	case "switch": // CANARY STABLE
		canary, stable, _ := strings.Cut(arg, " ")
		r.update(func(tx store.Tx) error {
			_, err := r.c.Switch(tx, "local:dev", &donav1.StartRolloutRequest{Service: svc, CanaryVariant: canary, StableVariant: stable, StandbySeconds: new(uint32(60))}, "test")
			return err
		})
	case "weights": // equal shares
		req := &donav1.SetWeightsRequest{Service: svc}
		for _, variant := range strings.Fields(arg) {
			req.Shares = append(req.Shares, &donav1.VariantShare{Variant: variant, BasisPoints: uint32(10_000 / len(strings.Fields(arg)))})
		}
		r.must(r.c.SetWeights(r.ctx, "local:dev", req, func(store.ReadTx) error { return nil }))
	case "flag": // to a variant, or off
		rule := &donav1.FlagRule{Service: svc, Flag: "beta", RolloutPercent: 10, RolloutVariant: arg, Disabled: arg == "off"}
		r.must(r.plane.Flags.Set(r.ctx, "local:dev", &donav1.SetFlagRequest{Rule: rule}))
	case "deploy": // a variant, or done
		r.update(func(tx store.Tx) error {
			if r.deploying = arg != "done"; !r.deploying {
				return nil
			}
			return r.c.Expect(tx, svc, arg)
		})
	case "plugin":
		r.analyzer.mu.Lock()
		defer r.analyzer.mu.Unlock()
		r.analyzer.check["prometheus"] = map[string]error{"down": rollout.ErrProviderAway}[arg]
	case "calls": // 30 successful calls a second, for 5 s
		for range 5 {
			_, version := r.weights()
			r.report(arg, 30, 0, version)
			r.run("wait 1")
		}
	case "spare": // the variants that can serve although they have no weight
		var spare []string
		r.view(func(tx store.ReadTx) error {
			s, err := r.plane.Build(tx, svc, nil)
			r.must(err)
			spare = slices.Clone(s.Config.GetLastResort().GetVariants())
			for _, w := range s.Config.Weights {
				if w.Standby {
					spare = append(spare, w.Variant)
				}
			}
			return nil
		})
		if slices.Sort(spare); cmp.Or(strings.Join(spare, " "), "none") != arg {
			r.t.Fatalf("%s: got %v", command, spare)
		}
	case "audited": // KIND COUNT
		kind, want, _ := strings.Cut(arg, " ")
		if got := len(slices.DeleteFunc(r.chain(), func(e entry) bool { return e.Kind != kind })); fmt.Sprint(got) != want {
			r.t.Fatalf("%s: got %d", command, got)
		}
	default:
		action := donav1.ControlRolloutRequest_Action(donav1.ControlRolloutRequest_Action_value["ACTION_"+verb])
		_, err := r.c.Control(r.ctx, "local:dev", &donav1.ControlRolloutRequest{Service: svc, Action: action, Variant: arg})
		r.must(err)
	}
}

func TestVariantLifecycle(t *testing.T) {
	const first, second = "auto on; up v1; ", "auto on; up v1; release v2; "
	runScripts(t, map[string]string{
		"the first variant serves": "v1 is UNKNOWN; " + first + "v1 is SERVING PROMOTED; wait 5; audited rollout.start 0",
		"promotion, standby and retirement": first + `advance v2; v2 is SERVING PROMOTED; wait 55; v1 is STANDBY PROMOTED; spare v1; wait 10;
			v1 is RETIRED PROMOTED stop: replaced by v2; spare none; audited rollout.start 1; audited variant.retire 1;
			down v1; up v1; wait 5; v1 is RETIRED PROMOTED stop; audited rollout.start 1; up v3; wait 3; spare none`,
		"synced endpoints":        "auto on; sync v1; sync v2; wait 3; v1 is SERVING PROMOTED; v2 is ROLLING_OUT",
		"a crash at startup":      first + "crash v2; wait 30; v2 is QUARANTINED ROLLED_BACK stop: exit status 3; crash v2; up v2; wait 5; audited rollout.start 1",
		"a slow start":            first + "starting v2; wait 30; v2 is ROLLING_OUT; down v2; up v2; wait 30; v2 is ROLLING_OUT",
		"a first variant crashes": "auto on; crash v1; wait 3; v1 is HELD ROLLED_BACK: exit status 3; up v2; wait 3; v2 is SERVING PROMOTED; v1 is RETIRED SUPERSEDED stop",
		"a first variant is slow": "auto on; starting v1; wait 3; v1 is HELD: status 404; down v1; up v1; v1 is SERVING PROMOTED",
		"a first variant dies": first + `down v1; crash v2; wait 30; v2 is QUARANTINED ROLLED_BACK stop; up v3; wait 3; v3 is ROLLING_OUT;
			starting v4; wait 3; v4 is HELD: only v3 can serve; up v4; wait 3; v3 is HELD SUPERSEDED: v1 has no eligible; PROMOTE_ALL; wait 2; v3 is RETIRED SUPERSEDED stop`,
		"two start together":  first + "up v2 v3; wait 4; v2 is RETIRED SUPERSEDED stop; v3 is ROLLING_OUT; audited rollout.start 1",
		"a newer one":         first + "up v2; wait 3; up v3; wait 4; v2 is RETIRED SUPERSEDED stop: v3; v3 is ROLLING_OUT; v1 is SERVING PROMOTED; up v2; wait 3; v3 is ROLLING_OUT",
		"one that shuts down": first + "up v2; wait 3; up v3; down v3; wait 3; v2 is ROLLING_OUT; v3 is HELD; up v3; wait 3; v3 is ROLLING_OUT",
		"turned on later": `up v1 v2; starting v0; weights v2; auto on; down v1; down v0; up v1 v0; wait 90;
			v1 is HELD PROMOTED: no rollout is planned; v0 is HELD; audited rollout.start 0; up v3; wait 3; v3 is ROLLING_OUT`,
		"turned off":            first + "up v2; auto off; wait 3; v2 is HELD: no rollout is planned; auto on; wait 3; v2 is HELD",
		"an operator's rollout": first + "start v2 v1; up v2 v3; wait 3; v3 is HELD: an operator started; PROMOTE_ALL; wait 90; v3 is ROLLING_OUT; v1 is HELD PROMOTED",
		"a pause":               first + "up v2; wait 3; PAUSE; up v3; wait 3; v3 is HELD: paused; RESUME; wait 3; v3 is ROLLING_OUT",
		"a split":               first + "up v2; weights v1 v2; up v3; wait 3; v2 is SERVING; v3 is HELD: split between v1, v2; weights v2; wait 3; v3 is ROLLING_OUT",
		"a deployment":          first + "deploy blue; up blue v2; wait 3; v2 is HELD: deployment; deploy done; wait 3; v2 is ROLLING_OUT; blue is HELD",
		"an unavailable plugin": first + "plugin down; crash v2; wait 60; v2 is HELD: plugin is not running; plugin up; wait 30; v2 is QUARANTINED ROLLED_BACK stop",
		"a flag":                second + "flag v1; wait 90; v1 is STANDBY PROMOTED: flags route to it: beta; flag off; wait 2; v1 is RETIRED PROMOTED stop",
		"too little capacity":   second + "up v1; wait 90; v1 is STANDBY PROMOTED: 1 of the 2 endpoints required; up v2; wait 55; v1 is STANDBY PROMOTED; wait 10; v1 is RETIRED PROMOTED stop",
		"a missing region":      "auto on; up v1@eu; release v2@us; wait 90; v1 is STANDBY PROMOTED: only it has endpoints in eu",
		"failover":              second + "wait 30; down v2; wait 90; v1 is STANDBY PROMOTED: v2 has no eligible; up v2; wait 25; v1 is STANDBY PROMOTED; wait 10; v1 is RETIRED PROMOTED stop",
		"host downtime":         second + "wait 30; outage 3600; wait 25; v1 is STANDBY PROMOTED; wait 10; v1 is RETIRED PROMOTED stop",
		"a barred standby":      second + "spare none; down v2; split v2=10000 v1=0; up v2 v3; wait 3; ROLLBACK; v1 is STANDBY PROMOTED; spare none; ROLLBACK_TO v1; v1 is SERVING PROMOTED",
		"an earlier standby":    first + "advance v2; up v3; wait 3; ROLLBACK; v1 is STANDBY PROMOTED; spare v1; wait 60; v1 is RETIRED PROMOTED stop; spare none",
		"an abort":              first + "up v2; wait 3; ABORT; wait 3; v2 is HELD ABORTED: takes over; calls v1; v2 is RETIRED ABORTED stop",
		"back to the standby":   second + "wait 5; ROLLBACK; v1 is SERVING PROMOTED; v2 is QUARANTINED ROLLED_BACK; calls v1; v2 is QUARANTINED ROLLED_BACK stop; wait 90; v1 is SERVING PROMOTED",
		"back to a retired one": second + "wait 65; down v1; ROLLBACK; v1 is SERVING PROMOTED; v2 is ROLLING_OUT; up v1; wait 310; v2 is QUARANTINED ROLLED_BACK stop",
		"a retired one by hand": second + "wait 65; weights v1; weights v2; v1 is HELD PROMOTED; start v1 v2; v1 is ROLLING_OUT",
		"a deferred rollback":   second + "down v1; ROLLBACK; up v3; wait 3; v3 is ROLLING_OUT; v2 is HELD SUPERSEDED: takes over; PROMOTE_ALL; v2 is QUARANTINED ROLLED_BACK stop; wait 65; v1 is RETIRED PROMOTED stop",
		"a retry":               first + "crash v2; wait 30; LIFT_QUARANTINE v2; wait 3; v2 is HELD; up v2; wait 30; v2 is ROLLING_OUT",
		"an outdated retry":     first + "crash v2; wait 30; release v3; up v2; LIFT_QUARANTINE v2; wait 3; v2 is HELD ROLLED_BACK: no rollout is planned",
		"a switch":              "up v1 v2; switch v2 v1; v1 is STANDBY PROMOTED; audited rollout.promote 1; switch v1 v2; wait 65; v1 is SERVING PROMOTED; v2 is RETIRED PROMOTED stop",
		"a switch is undone":    "up v1 v2; switch v2 v1; ROLLBACK; wait 310; v1 is SERVING PROMOTED; v2 is QUARANTINED ROLLED_BACK stop",
		"no standby setting":    "up v1; start v2 v1; release v2; wait 700; v1 is STANDBY PROMOTED; start v3 v2; up v3; ABORT; wait 700; v3 is HELD ABORTED; audited variant.retire 0",
	})
}

func TestRollingUpdates(t *testing.T) {
	const (
		first    = "auto on; update v1; up v1 v1 v1 v1; "
		canary   = first + "update v1 v2; up v2; wait 3; "
		promoted = canary + "PROMOTE_ALL; update v2; "
	)
	runScripts(t, map[string]string{
		"a new service":          "update v1; up v1; update v1 v2; up v2; v2 is HELD: waiting; split v1=10000; audited service.apply 1",
		"only endpoints":         "up v1; update v2; split v2=0 v1=10000; up v2; split v2=5000 v1=5000",
		"not automatic":          "auto off; up v1; update v1 v2; up v2; wait 3; v2 is HELD; update v2; split v2=5000 v1=5000; audited service.apply 0",
		"the weight's limit":     canary + "PROMOTE_STEP; v2 is ROLLING_OUT; split v2=2000 v1=8000; up v1; split v2=1666 v1=8334",
		"a promotion":            promoted + "split v2=2000 v1=8000; up v2 v2 v2; wait 90; v1 is STANDBY PROMOTED: rolling update; split v2=5000 v1=5000; down v1; split v2=10000 v1=0; wait 3; v1 is RETIRED PROMOTED stop",
		"it never starts":        first + "update v1 v2; wait 590; v2 is ROLLING_OUT; wait 20; v2 is QUARANTINED ROLLED_BACK stop",
		"a revert":               canary + "update v1; split v2=0 v1=10000; audited rollout.abort 1; update v1 v2; wait 3; v2 is ROLLING_OUT",
		"an immediate revert":    first + "update v1 v2; update v1; up v2; wait 5; audited rollout.start 0",
		"a third version":        canary + "update v1 v3; split v2=0 v1=10000; wait 3; v3 is ROLLING_OUT; audited rollout.supersede 1",
		"an unseen promotion":    canary + "PROMOTE_ALL; update v1 v3; up v3; wait 3; v1 is SERVING PROMOTED; v3 is ROLLING_OUT",
		"a missed restart":       first + "up v2; down v1; update v2 v3; wait 3; v2 is SERVING PROMOTED; v3 is ROLLING_OUT",
		"an undo":                promoted + "down v1; wait 90; update v1; split v1=0 v2=10000; up v1; split v1=5000 v2=5000",
		"an undone rollback":     promoted + "down v1; ROLLBACK; update v2; v2 is ROLLING_OUT; update v1; up v1; split v1=5000 v2=5000",
		"polling":                canary + "ABORT; update v1 v2; wait 3; v2 is HELD ABORTED; audited variant.sync 2",
		"a quarantine stays":     canary + "ROLLBACK; update v1; update v1 v2; wait 310; v2 is QUARANTINED ROLLED_BACK stop; LIFT_QUARANTINE v2; wait 3; v2 is ROLLING_OUT",
		"a deferred verdict":     canary + "ROLLBACK; down v1; wait 3; v2 is ROLLING_OUT; update v1; up v1; down v2; wait 3; update v1 v2; wait 3; v2 is QUARANTINED ROLLED_BACK stop",
		"no stable pods":         canary + "ROLLBACK; down v1; down v2; wait 3; update v1 v2; reply OUTCOME_ROLLED_BACK",
		"stable pods stop first": canary + "ROLLBACK; down v1; wait 3; update v1 v2; reply OUTCOME_ROLLED_BACK",
		"a forced release":       canary + "ROLLBACK; update v2; v2 is SERVING PROMOTED; split v2=2000 v1=8000",
		"released mid-canary":    canary + "update v2; v2 is SERVING PROMOTED; split v2=2000 v1=8000",
	})
}

func runScripts(t *testing.T, scripts map[string]string) {
	for name, script := range scripts {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &releases{world: &world{t: t, ctx: t.Context(), store: newMemStore(time.Now), wall: time.Now}, endpointIDs: map[string][]string{}}
				r.wire()
				r.analyzer.check[comparegate.Provider], r.analyzer.own[comparegate.Provider] = nil, true
				r.c = rollout.New(rollout.Options{Store: r.store, Service: apply.RolloutPlane{Plane: r.plane}, Audit: r.log, Analyzer: r.analyzer, HostID: "h1", LastRestore: r.node().LastRestore})
				r.startHosts()
				defer func() { r.stopHosts() }()
				time.Sleep(time.Second / 2) // commands run between ticks
				for command := range strings.SplitSeq(script, ";") {
					r.run(strings.TrimSpace(command))
				}
			})
		})
	}
}
