package rollout_test

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// usedFrom lists the variants that get the requests of a caller in a region.
func (r *releases) usedFrom(region string) (variants []string) {
	r.view(func(tx store.ReadTx) error {
		s, err := r.plane.Build(tx, svc, nil)
		r.must(err)
		c := s.ForCaller(region, netip.Addr{}).Config
		for _, w := range c.Weights {
			runs := slices.ContainsFunc(c.Endpoints, func(e *donav1.Endpoint) bool { return e.Variant == w.Variant })
			if w.Weight > 0 && runs && !slices.Contains(c.QuarantinedVariants, w.Variant) {
				variants = append(variants, w.Variant)
			}
		}
		return nil
	})
	slices.Sort(variants)
	return variants
}

func (r *releases) defineRegion(name, boundary string) {
	r.update(func(tx store.Tx) error {
		table, err := regions.Load(tx)
		r.must(err)
		table, err = table.With(name, &donav1.Region{Name: name, Boundary: boundary}, tx.Now())
		r.must(err)
		return table.Save(tx, false)
	})
}

// leave ends the leases of the endpoints VARIANT@REGION.
func (r *releases) leave(arg string, expired bool) {
	variant, region, _ := strings.Cut(arg, "@")
	cause := session.Goodbye
	if expired {
		cause = session.Expired
	}
	r.update(func(tx store.Tx) error {
		instances, err := r.plane.Instances(tx, svc, variant)
		for _, e := range instances {
			if e.Endpoint.Region == region {
				err = cmp.Or(err, r.plane.Ended(tx, &statev1.Lease{Scope: svc, Id: e.Endpoint.Id}, cause))
			}
		}
		return err
	})
}

// runBoundaries executes the commands of a script that concern boundaries, and reports whether verb is one.
func (r *releases) runBoundaries(verb, arg string) bool {
	expect := func(got, want string) {
		if !strings.Contains(got, want) {
			r.t.Fatalf("%s %s: got %s; rollout: %s", verb, arg, got, r.status().GetReason())
		}
	}
	first, rest, _ := strings.Cut(arg, " ")
	switch verb {
	case "region":
		r.defineRegion(arg, "")
	case "boundary": // NAME REGION...
		for region := range strings.FieldsSeq(rest) {
			r.defineRegion(region, first)
		}
	case "policy":
		req := &donav1.SetServicePolicyRequest{Service: svc, CrossBoundary: new(arg == "cross-boundary"), LastResort: new(false)}
		r.must(r.plane.SetPolicy(r.ctx, "local:dev", req, nil, nil))
	case "any-capacity": // which also lets a standby retire in a region that its successor lacks
		r.update(func(tx store.Tx) error {
			template, err := r.plane.RolloutTemplate(tx, svc)
			r.must(err)
			template.MinCapacityPercent = new(uint32(0))
			return r.plane.PutRolloutTemplate(tx, svc, template)
		})
	case "leave", "cut-off":
		r.leave(arg, verb == "cut-off")
	case "starting-in": // REGION VARIANT
		r.register(rest, &donav1.EndpointHeartbeat{Region: first, Draining: true, Failure: "status 404"})
	case "from": // REGION VARIANT...
		expect(fmt.Sprint(r.usedFrom(first)), "["+rest+"]")
	case "status":
		expect(fmt.Sprintf("%s %s", r.status().State, r.status().Reason), arg)
	case "summary":
		expect(r.status().Summary.Headline+". "+r.status().Summary.Now, arg)
	case "rejects": // ACTION and part of the error
		_, err := r.control(donav1.ControlRolloutRequest_Action(donav1.ControlRolloutRequest_Action_value["ACTION_"+first]))
		expect(fmt.Sprint(err), rest)
	case "rejects-zero": // for v2, and part of the error
		shares := []*donav1.VariantShare{{Variant: "v1", BasisPoints: 10_000}, {Variant: "v2"}}
		expect(fmt.Sprint(r.c.SetWeights(r.ctx, "local:dev", &donav1.SetWeightsRequest{Service: svc, Shares: shares}, func(store.ReadTx) error { return nil })), arg)
	case "steps": // starts a rollout of v2 with these percentages, which requires no requests
		r.run("orders 5")
		r.start(request(func(req *donav1.StartRolloutRequest) {
			req.Steps, req.NoTraffic = nil, true
			withQuery(latency())(req)
			for word := range strings.FieldsSeq(arg) {
				req.Steps = append(req.Steps, 0)
				_, err := fmt.Sscan(word, &req.Steps[len(req.Steps)-1])
				r.must(err)
			}
		}))
	default:
		return false
	}
	return true
}

// The last resort is off in these scripts, so that it hides no empty boundary.
const (
	bounded = "region us; boundary eu west central; policy bounded; "
	// Automatic rollouts have steps of 25% and 100%, which pass without requests.
	automatic = bounded + "checked ; up v1@west v1@us; "
)

func TestReleaseWaitsForEveryBoundary(t *testing.T) {
	const waiting = automatic + "up v2@us; wait 30; "
	runScripts(t, map[string]string{
		"a canary of one instance": waiting + `from west v1; from us v1 v2; status at 25 %; status v2 has no endpoint in boundary eu, so the step to 100% waits;
			summary v2 has no endpoint in boundary eu, so the step to 100% waits. v1 serves boundary eu, and elsewhere v2 gets 25%;
			up v2@central; wait 3; from west v2; wait 20; v2 is SERVING PROMOTED`,
		"earlier steps do not wait": bounded + "up v1@west v1@us v2@us; steps 5 25 50 100; wait 120; status at 50 %; status boundary eu",
		"the only step":             bounded + "up v1@west v1@us v2@us; steps 100; wait 120; status PENDING waiting for boundaries (v2 has no endpoint in boundary eu; summary boundary eu; rejects PROMOTE_STEP boundary eu",
		"two boundaries":            automatic + "boundary ch zurich; up v1@zurich v2@us; wait 30; status boundaries ch, eu",
		"an operator":               waiting + "rejects PROMOTE_STEP no endpoint in boundary eu; rejects PROMOTE_ALL no endpoint in boundary eu",
		"the deadline":              waiting + "wait 600; v2 is ROLLING_OUT; summary of v2 is stuck. v1 serves boundary eu",
		"never healthy there":       bounded + "checked ; up v1@west v1@us v2@us v2@us; starting-in west v2; wait 30; status status 404; wait 620; v2 is QUARANTINED ROLLED_BACK: boundary eu",
		"capacity":                  automatic + "up v1@west v1@west v1@central v1@central v2@us; wait 30; from us v1 v2; up v2@west; wait 3; status v2 has 2 of the 6 endpoints",
		"lost in the last step":     automatic + "up v2@us v2@west; wait 17; status at 100 %; leave v2@west; wait 30; from west v1; status boundary eu, so the promotion waits",
		"lost after the promotion": automatic + `any-capacity; up v2@us v2@west; wait 30; v2 is SERVING PROMOTED; leave v2@west; wait 120; from west v1;
			v1 is STANDBY PROMOTED: boundary eu; summary v2 has no endpoint in boundary eu. v1 serves boundary eu;
			up v3@us; wait 30; from west v1; status v3 has no endpoint in boundary eu; up v3@west; wait 90; v1 is RETIRED PROMOTED stop`,
		"a standby is cut off": automatic + `any-capacity; up v2@us v2@west; wait 30; leave v2@west; cut-off v1@west; wait 90;
			v1 is STANDBY PROMOTED: boundary eu`,
		"in place": automatic + "up v2@west; leave v1@west; wait 8; from west v2; wait 20; v2 is SERVING PROMOTED",
		"superseded in place": automatic + `up v2@west; leave v1@west; wait 5; up v3@us; wait 30; from west v2; v2 is HELD SUPERSEDED: boundary eu;
			status v3 has no endpoint in boundary eu; up v3@west; wait 30; from west v3; v2 is RETIRED SUPERSEDED stop`,
		"cross-boundary": automatic + "policy cross-boundary; up v2@us v2@us; wait 30; v2 is SERVING PROMOTED; from west v2",
		"a rolling update": bounded + `checked ; update v1; up v1@west v1@us; update v1 v2; up v2@us; wait 30; v2 is SERVING PROMOTED; from west v1;
			update v2; wait 90; from west v1; v1 is STANDBY PROMOTED; up v2@west; down v1; wait 70; from west v2; v1 is RETIRED PROMOTED stop`,
	})
}

func TestRollbackEmptiesNoBoundary(t *testing.T) {
	const (
		// Only v2 has ever run in the boundary, so stable has lost no region.
		onlyCanary = bounded + "checked after_promotion_seconds: 3600; up v1@us v2@us v2@west; wait 5; "
		deferred   = "from us v1; from west v2; status deferred because v1 has no endpoint in boundary eu; summary v1 cannot serve boundary eu. v2 serves boundary eu; "
		completes  = "up v1@west; wait 3; from west v1; status STATE_ROLLED_BACK"
	)
	runScripts(t, map[string]string{
		"by a gate":           onlyCanary + "fails v2 100 5; " + deferred + completes,
		"by a command":        onlyCanary + "ROLLBACK; " + deferred + completes,
		"an abort":            onlyCanary + "ABORT; " + deferred + "up v1@west; wait 3; status ABORTED",
		"the canary leaves":   onlyCanary + "ROLLBACK; leave v2@west; wait 3; v2 is QUARANTINED ROLLED_BACK",
		"it is cut off":       onlyCanary + "cut-off v2@west; ROLLBACK; up v2@west; wait 3; " + deferred + completes,
		"after the promotion": onlyCanary + "PROMOTE_ALL; ROLLBACK; " + deferred + completes,
		"by a later check":    onlyCanary + "wait 30; v2 is SERVING PROMOTED; orders 0; wait 300; " + deferred + completes,
		"in place":            automatic + "up v2@west; wait 3; leave v1@west; ROLLBACK; " + deferred + completes,
		"stable leaves later": automatic + "up v2@west; wait 5; ROLLBACK; from west v1; leave v1@west; wait 3; " + deferred + completes,
		"to an earlier one":   bounded + "auto on; up v1@us; release v0@us; up v2@west; release v2@us; ROLLBACK_TO v1; " + deferred + completes,
		"a fix":               onlyCanary + "ROLLBACK; up v3@us; wait 40; from west v2; status v3 has no endpoint in boundary eu; up v3@west; wait 30; from west v3; v2 is QUARANTINED ROLLED_BACK stop",
		"a fix that fails":    onlyCanary + "ROLLBACK; up v3@us; wait 5; ROLLBACK; from us v1; from west v2; status boundary eu; up v1@west; wait 3; v2 is QUARANTINED ROLLED_BACK stop",
		"weights":             onlyCanary + "ROLLBACK; rejects-zero only it has endpoints in boundary eu; weights v1; wait 120; from us v1; from west v2; v2 is HELD SUPERSEDED: boundary eu",
		"cross-boundary":      onlyCanary + "policy cross-boundary; ROLLBACK; from west v1; v2 is QUARANTINED ROLLED_BACK",
		"a rolling update": bounded + `checked ; update v1; up v1@us; update v1 v2; up v2@west; wait 3; ROLLBACK; update v1 v2; reply OUTCOME_ROLLED_BACK;
			from west v2; down v2; wait 3; status STATE_ROLLED_BACK`,
		"both are cut off": automatic + "up v2@west v2@us; wait 5; cut-off v1@west; cut-off v2@west; ROLLBACK; wait 3; v2 is QUARANTINED ROLLED_BACK",
	})
}
