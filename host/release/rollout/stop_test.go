package rollout_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/cluster"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func (r *releases) node() *cluster.Node {
	return cluster.New(cluster.Options{Store: r.store, Audit: r.log})
}

// runFault executes the commands of a script that concern faults, and reports whether verb is one.
func (r *releases) runFault(verb, arg string) bool {
	switch verb {
	case "fails": // VARIANT PERCENT SECONDS, at 10 requests a second
		var variant string
		var percent, seconds uint32
		_, err := fmt.Sscan(arg, &variant, &percent, &seconds)
		r.must(err)
		for range seconds {
			_, version := r.weights()
			r.report(variant, 10, percent/10, version)
			r.run("wait 1")
		}
	case "expire": // the variant loses contact with the hosts, and no caller reports on it
		for _, id := range r.endpointIDs[arg] {
			r.update(func(tx store.Tx) error { return r.plane.Ended(tx, &statev1.Lease{Scope: svc, Id: id}, session.Expired) })
		}
		delete(r.endpointIDs, arg)
	case "offered": // callers may use an endpoint of the variant as a last resort
		r.view(func(tx store.ReadTx) error {
			s, err := r.plane.Build(tx, svc, nil)
			r.must(err)
			offered := s.Config.GetLastResort().GetEndpoints()
			if !slices.ContainsFunc(offered, func(e *donav1.LastResortEndpoint) bool { return e.Endpoint.Variant == arg }) {
				r.t.Fatalf("offered %s: the last resort is %v", arg, offered)
			}
			return nil
		})
	case "no-last-resort":
		r.must(r.plane.SetPolicy(r.ctx, "local:dev", &donav1.SetServicePolicyRequest{Service: svc, LastResort: new(false)}, nil, nil))
	case "cut": // the variant loses contact with the hosts, and callers still use it
		batch := &donav1.StatsBatch{}
		for _, id := range r.endpointIDs[arg] {
			batch.Calls = append(batch.Calls, &donav1.CallOutcome{Service: svc, Variant: arg, EndpointId: id, Success: true, LastResort: true, UnixMs: time.Now().UnixMilli()})
		}
		r.run("expire " + arg)
		_, _, err := service.NewReports(r.plane, r.c, time.Now, nil).Take(r.ctx, service.Reporter{}, batch)
		r.must(err)
	case "reconnect":
		r.register(arg, &donav1.EndpointHeartbeat{Reconnected: true})
	case "restore":
		r.must(r.node().RecordRestore(r.ctx))
	case "confirm":
		_, err := r.node().Release(r.ctx, "local:dev", "")
		r.must(err)
	case "force": // SERVING OUT
		serving, out, _ := strings.Cut(arg, " ")
		req := &donav1.SetWeightsRequest{Service: svc, Shares: []*donav1.VariantShare{{Variant: serving, BasisPoints: 10_000}, {Variant: out}}}
		r.must(r.c.SetWeights(r.ctx, "local:dev", req, func(store.ReadTx) error { return nil }))
	case "alarm": // part of its text, or none
		if got := cmp.Or(strings.Join(r.alarms(), "; "), "none"); !strings.Contains(got, arg) {
			r.t.Fatalf("alarm %s: got %s", arg, got)
		}
	case "unreturnable": // VARIANT: part of the error
		variant, want, _ := strings.Cut(arg, ": ")
		_, err := r.c.Control(r.ctx, "local:dev", &donav1.ControlRolloutRequest{Service: svc, Action: donav1.ControlRolloutRequest_ACTION_ROLLBACK_TO, Variant: variant})
		if !refusal.Is(err, refusal.Precondition) || !strings.Contains(err.Error(), want) {
			r.t.Fatalf("rollback to %s: got %v", arg, err)
		}
	default:
		return false
	}
	return true
}

func TestStopsRequireAWorkingSuccessor(t *testing.T) {
	const first, second = "auto on; up v1; ", "auto on; up v1; release v2; "
	runScripts(t, map[string]string{
		"a late failure": second + `calls v2; fails v2 100 90; v1 is STANDBY PROMOTED: v2 is failing; alarm rollback ` + svc + ` --to v1;
			audited variant.trial 0; fails v2 0 70; alarm none; v1 is RETIRED PROMOTED stop`,
		"callers give up":    second + "fails v2 100 5; wait 3600; v1 is STANDBY PROMOTED: v2 is failing; alarm v2 is failing",
		"a partial failure":  first + "up v2; wait 3; calls v1; PROMOTE_ALL; fails v2 30 90; v1 is STANDBY PROMOTED: v2 is failing",
		"the usual failures": first + "up v2; wait 3; fails v1 30 5; PROMOTE_ALL; fails v2 30 65; v1 is RETIRED PROMOTED stop",
		"one burst":          second + "calls v2; fails v2 100 1; wait 2; alarm none; calls v2; wait 60; v1 is RETIRED PROMOTED stop",
		"a failing canary":   second + "up v3; wait 3; PAUSE; fails v3 100 1; wait 65; alarm none; v1 is RETIRED PROMOTED stop",
		"late reports":       second + "wait 59; outage 600; wait 5; fails v2 100 30; v1 is STANDBY PROMOTED: v2 is failing",
		"a fix during a failover": first + `advance v2; down v2; up v3; wait 3; v3 is HELD: v2 has no eligible; wait 12; split v3=2500 v1=7500;
			PROMOTE_ALL; wait 65; v1 is RETIRED PROMOTED stop; v2 is RETIRED PROMOTED stop`,
		"a brief failover": first + "advance v2; down v2; up v3; wait 3; up v2; wait 3; split v3=2500 v2=7500",
		"weights for an untested variant": second + `release v3; down v2; ROLLBACK; weights v1; wait 3; fails v1 100 90;
			v3 is HELD SUPERSEDED: v1 is failing; alarm --to v3; ROLLBACK_TO v3; v3 is SERVING PROMOTED`,
		"forced out":         second + "fails v2 100 5; force v2 v1; fails v2 100 65; v1 is RETIRED PROMOTED stop",
		"a reboot":           second + "wait 65; down v1; down v2; up v1; v1 is RETIRED PROMOTED: v2 has no eligible; spare none; up v2; v1 is RETIRED PROMOTED stop",
		"stable dies later":  second + "ROLLBACK; calls v1; down v1; v2 is QUARANTINED ROLLED_BACK: v1 has no eligible; up v1; v2 is QUARANTINED ROLLED_BACK stop",
		"stable is no worse": second + "fails v2 100 3; ROLLBACK; fails v1 100 3; v2 is QUARANTINED ROLLED_BACK stop",
		"a silent canary":    second + "wait 65; down v1; cut v2; ROLLBACK; wait 5; v2 is ROLLING_OUT; alarm deferred",
		"a silent stable":    "auto on; up v1 v1 v1 v1; cut v1; up v2; wait 3; fails v2 0 40; v2 is ROLLING_OUT",
		"a silent standby":   "auto on; up v1 v1 v1 v1; release v2; cut v1; wait 90; v1 is STANDBY PROMOTED: 1 of the 4 endpoints",
		"one replaces three": second + `up v2 v2; wait 65; down v1; ROLLBACK; up v1; wait 2; calls v1; v2 is QUARANTINED ROLLED_BACK; wait 400;
			v2 is QUARANTINED ROLLED_BACK: 1 of the 3; up v1 v1; v2 is QUARANTINED ROLLED_BACK stop`,
	})
}

func TestRollbackOfASilentVariantWithoutReports(t *testing.T) {
	const onlyV2 = "auto on; up v1; release v2; wait 65; down v1; "
	const deferred = "; wait 5; offered v2; v2 is ROLLING_OUT; alarm deferred"
	const ended = "; v2 is QUARANTINED ROLLED_BACK"
	runScripts(t, map[string]string{
		"stable returns":     onlyV2 + "expire v2; ROLLBACK" + deferred + "; up v1; wait 2; split v2=0 v1=10000; alarm none",
		"it reconnects":      onlyV2 + "expire v2; ROLLBACK" + deferred + "; reconnect v2; wait 2; split v2=10000 v1=0",
		"old reports":        onlyV2 + "cut v2; wait 90; ROLLBACK" + deferred,
		"two versions back":  "auto on; up v0; release v1; release v2; wait 65; down v0; down v1; expire v2; ROLLBACK_TO v0" + deferred,
		"a repeated command": onlyV2 + "expire v2; ROLLBACK" + deferred + "; ROLLBACK" + ended,
		"a repeated --to":    onlyV2 + "expire v2; ROLLBACK_TO v1" + deferred + "; ROLLBACK_TO v1" + ended,
		"it was stopped":     onlyV2 + "down v2; ROLLBACK" + ended + " stop",
		"no last resort":     onlyV2 + "no-last-resort; expire v2; ROLLBACK" + ended,
		"stable can serve":   "auto on; up v1; release v2; expire v2; ROLLBACK; audited rollout.rollback 1",
		"a running rollout":  "auto on; up v1; up v2; wait 3; expire v1; expire v2; ROLLBACK" + ended,
	})
}

func TestRestoredStateStopsAndStartsNothing(t *testing.T) {
	const first, second = "auto on; up v1; ", "auto on; up v1; release v2; "
	runScripts(t, map[string]string{
		"a quarantine":      second + "ROLLBACK; calls v1; restore; v2 is QUARANTINED ROLLED_BACK: store release; confirm; v2 is QUARANTINED ROLLED_BACK stop",
		"a standby":         second + "restore; wait 90; v1 is STANDBY PROMOTED: store release; alarm store release; confirm; wait 65; v1 is RETIRED PROMOTED stop",
		"one later version": first + "down v1; restore; up v2; wait 90; v2 is HELD: store release; confirm; wait 3; v2 is ROLLING_OUT",
		"two later versions": first + `down v1; restore; up v3 v2; wait 3; confirm; wait 90; v3 is HELD: order of v3, v2 is unknown; alarm unknown;
			weights v3; wait 3; v3 is SERVING PROMOTED; v2 is HELD SUPERSEDED; wait 20; v2 is RETIRED SUPERSEDED stop; audited rollout.start 0`,
		"one that was running": first + "restore; wait 300; reconnect v2; wait 30; v2 is HELD: store release; confirm; wait 3; v2 is ROLLING_OUT",
		"a late standby": first + `down v1; restore; reconnect v3; wait 3; weights v3; confirm; wait 300; reconnect v2; wait 30;
			v2 is HELD: order of v3, v2 is unknown; weights v3; wait 25; v2 is RETIRED SUPERSEDED stop; release v4; v4 is SERVING PROMOTED`,
		"late after a release": first + "restore; confirm; wait 90; release v3; reconnect v2; wait 30; v2 is HELD: order of v3, v2 is unknown",
		"an immediate release": first + "restore; up v2; wait 15; v2 is HELD: reconnecting; alarm none; wait 10; v2 is ROLLING_OUT",
		"the next release":     first + "restore; wait 90; alarm none; release v2; wait 65; v1 is RETIRED PROMOTED stop",
	})
}

func TestRollbackToAnEarlierVariant(t *testing.T) {
	const second = "auto on; up v1; release v2; "
	const back = "; split v2=0 v1=10000; v1 is SERVING PROMOTED; calls v1; v2 is QUARANTINED ROLLED_BACK stop; wait 90; v1 is SERVING PROMOTED"
	runScripts(t, map[string]string{
		"twice":                 second + "ROLLBACK_TO v1; ROLLBACK_TO v1; audited rollout.rollback 1" + back,
		"after a failed hotfix": second + "crash v3; wait 30; ROLLBACK_TO v1" + back + "; v3 is QUARANTINED ROLLED_BACK stop",
		"during a hotfix":       second + "up v3; wait 3; ROLLBACK_TO v1" + back + "; v3 is RETIRED SUPERSEDED stop",
		"two versions back": second + `release v3; wait 65; down v1; down v2; ROLLBACK_TO v1; wait 30; split v3=10000 v1=0; alarm deferred;
			up v1; wait 2; split v3=0 v1=10000; calls v1; v3 is QUARANTINED ROLLED_BACK stop; release v4; v4 is SERVING PROMOTED`,
		"it fails too": second + "advance v3; calls v3; ROLLBACK_TO v1; fails v1 100 4; v3 is ROLLING_OUT; split v3=9900 v1=100",
		"rejections":   second + "ROLLBACK; unreturnable v2: quarantined; unreturnable typo: not a standby; up v3; wait 3; unreturnable v3: not a standby",
	})
}
