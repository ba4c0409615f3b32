package rollout_test

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/prototext"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/plugins/usage"
	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/plugins"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// ordersRollout has two steps of 10 s, which the check orders decides. fields are added to that check.
func (r *releases) ordersRollout(fields string) *donav1.StartRolloutRequest {
	q := &donav1.AnalysisQuery{}
	r.must(prototext.Unmarshal([]byte(fields), q))
	q.Name, q.PrometheusUrl, q.Query = "orders", "http://127.0.0.1:9090", cmp.Or(q.Query, "orders {{canary}} {{elapsed}}")
	q.MinValue, q.NoMaxValue = 1, true
	return request(withQuery(q), withQuery(latency()), func(req *donav1.StartRolloutRequest) { req.NoTraffic = true })
}

// callsAfterPromotion returns the plugin calls that were marked so.
func (r *releases) callsAfterPromotion() []*pluginv1.EvaluateRequest {
	r.analyzer.mu.Lock()
	defer r.analyzer.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(r.analyzer.asked), func(req *pluginv1.EvaluateRequest) bool { return !req.AfterPromotion })
}

// runAfterPromotion executes the commands of a script that concern checks after the promotion, and
// reports whether verb is one.
func (r *releases) runAfterPromotion(verb, arg string) bool {
	expect := func(got string) {
		if !strings.Contains(got, arg) {
			r.t.Fatalf("%s %s: got %s", verb, arg, got)
		}
	}
	switch verb {
	case "checked": // an automatic rollout with a standby of 60 s, and these fields in its check
		r.run("auto on")
		r.run("orders 5")
		template := r.ordersRollout(arg)
		template.CanaryVariant, template.StableVariant, template.Auto, template.StandbySeconds = "", "", true, new(uint32(60))
		r.update(func(tx store.Tx) error { return r.plane.PutRolloutTemplate(tx, svc, template) })
	case "start-checked": // likewise, but by an operator and without a standby time
		r.run("orders 5")
		r.start(r.ordersRollout(arg))
	case "rejects-checked":
		expect(fmt.Sprint(r.store.Update(r.ctx, store.Soft, func(tx store.Tx) error {
			return r.plane.PutRolloutTemplate(tx, svc, r.ordersRollout("after_promotion_seconds: 60"))
		})))
	case "orders": // the value from now on, or none
		m := rollout.Measurement{Verdict: rollout.Missing, Detail: "no series"}
		if _, err := fmt.Sscan(arg, &m.Value); err == nil {
			m = rollout.Measurement{Value: m.Value, HasValue: true, Evidence: []byte("orders=" + arg)}
		}
		r.analyzer.say("orders", m)
		r.analyzer.say("latency", rollout.Measurement{Value: 0.1, HasValue: true})
	case "promotes": // registers a variant, and waits for the end of its steps
		r.run("up " + arg)
		for waited := 0; r.status().GetCanaryVariant() != arg || r.status().State != donav1.RolloutStatus_STATE_PROMOTED; waited++ {
			if waited == 600 {
				r.t.Fatalf("%s is not promoted: %v", arg, r.status())
			}
			r.run("wait 1")
		}
	case "after": // part of STATE: SUMMARY
		st := r.status().GetAfterPromotion()
		expect(strings.TrimPrefix(st.GetState().String(), "STATE_") + ": " + st.GetSummary())
	case "earlier": // likewise, of the rollout before the newest
		r.view(func(tx store.ReadTx) error {
			history, err := r.c.History(tx, svc)
			expect(history[1].Status.GetAfterPromotion().String())
			return err
		})
	case "earlier-warns": // part of that rollout's warnings
		r.view(func(tx store.ReadTx) error {
			history, err := r.c.History(tx, svc)
			expect(strings.Join(history[1].Status.GetWarnings(), "; "))
			return err
		})
	case "shows": // part of the status of the check
		result := r.status().Analysis[0]
		expect(fmt.Sprintf("%s %s after=%t", result.Verdict, result.Detail, result.AfterPromotion))
	case "asked": // part of the latest call after the promotion
		calls := r.callsAfterPromotion()
		if len(calls) == 0 {
			r.t.Fatal("no call followed the promotion")
		}
		req := calls[len(calls)-1]
		expect(fmt.Sprintf("%s, stable %s, %d%%, %d addresses", req.Query.Query, req.StableVariant, req.StepPercent, len(req.CanaryAddresses)))
	case "measured": // the least and the most calls after the promotion
		var least, most int
		_, err := fmt.Sscan(arg, &least, &most)
		r.must(err)
		if n := len(r.callsAfterPromotion()); n < least || n > most {
			r.t.Fatalf("measured %s: got %d", arg, n)
		}
	case "silent": // no plugin is called for two intervals
		before := r.analyzer.questions()
		r.run("wait 130")
		if n := r.analyzer.questions() - before; n > 0 {
			r.t.Fatalf("got %d calls", n)
		}
	case "evidence": // part of the rollback's audit entry
		chain := r.chain()
		expect(fmt.Sprint(chain[slices.IndexFunc(chain, func(e entry) bool { return e.Kind == "rollout.rollback" })]))
	case "uses": // where the plugin is in use
		found, err := usage.Find(r.ctx, r.store, plugins.ID{Kind: plugins.KindAnalysis, Name: "prometheus"})
		r.must(err)
		expect(fmt.Sprint(len(found), found))
	case "retires-in": // whole minutes, by the variant's status
		r.view(func(tx store.ReadTx) error {
			st, err := r.c.VariantStatus(tx, svc, "v1")
			expect(time.Until(time.Unix(st.GetRetireUnix(), 0)).Round(time.Minute).String())
			return err
		})
	default:
		return false
	}
	return true
}

const (
	tenMinutes   = "after_promotion_seconds: 600"
	v2Checked    = "checked " + tenMinutes + "; up v1; promotes v2; "
	v2Stays      = "v2 is SERVING PROMOTED; audited rollout.rollback 0; "
	v2RolledBack = "v1 is SERVING PROMOTED; split v2=0 v1=10000; audited rollout.rollback 1; "
)

func v2CheckedWith(fields string) string {
	return "checked " + tenMinutes + " " + fields + "; up v1; promotes v2; "
}

// runLongScripts is runScripts for cases that take many minutes of virtual time.
func runLongScripts(t *testing.T, scripts map[string]string) {
	if testing.Short() {
		t.Skip("long test")
	}
	runScripts(t, scripts)
}

func TestChecksAfterThePromotion(t *testing.T) {
	const promotedEarly = "; up v1 v2; wait 5; PROMOTE_STEP; wait 2; PROMOTE_STEP; orders 0; "
	runLongScripts(t, map[string]string{
		"without the setting": "checked; up v1; promotes v2; orders 0; silent; " + v2Stays + "v1 is RETIRED PROMOTED stop; shows after=false; after UNSPECIFIED",
		"it passes": v2Checked + `after RUNNING: orders checks v2 until Jan 1 00:10; after a breach rolls back to v1; retires-in 10m0s; wait 590;
			v1 is STANDBY PROMOTED: checks of its successor; alarm none; asked orders v2 10s, stable v1, 100%, 1 addresses; wait 15;
			after PASSED: orders passed on v2 for 10m0s; v1 is RETIRED PROMOTED stop; measured 10 12; shows PASS 5 is within bounds: at least 1 after=true;
			orders 0; silent; ` + v2Stays + "alarm none",
		"a longer standby": "checked after_promotion_seconds: 10; up v1; promotes v2; wait 30; after PASSED; v1 is STANDBY PROMOTED; wait 40; v1 is RETIRED PROMOTED stop",
		"a breach": v2Checked + "wait 90; orders 0; wait 35; orders 5; " + v2RolledBack + `v2 is QUARANTINED ROLLED_BACK: after the promotion, orders: 0 is below 1;
			shows BREACH 0 is below 1; evidence check:orders; evidence query:orders; after ROLLED_BACK: orders checks v1 from; wait 15;
			asked orders v1 10s, stable v2; after ROLLED_BACK: orders passed on v1 after the rollback; shows BREACH; alarm none; silent;
			calls v1; v2 is QUARANTINED ROLLED_BACK stop`,
		"a breach at the very end": v2Checked + "wait 597; orders 0; wait 8; " + v2RolledBack + "alarm none",
		"an operator's rollout": "up v1; start-checked " + tenMinutes + "; promotes v2; wait 90; uses promoted rollout; orders 0; wait 35; " + v2RolledBack +
			"orders 5; wait 15; uses 0 []",
		"a host outage":         v2Checked + "outage 480; wait 5; alarm none; wait 120; after PASSED; after but had no data for 8m",
		"a breach in an outage": v2Checked + "orders 0; outage 300; wait 5; " + v2RolledBack + "alarm none",
		"its own interval":      v2CheckedWith("interval_seconds: 5") + "wait 100; measured 19 21",
		"failure limit": v2CheckedWith("failure_limit: 2") + "wait 30; orders 0; wait 120; orders 5; wait 60; orders 0; wait 120; alarm none; " + v2Stays +
			"orders none; wait 60; orders 0; wait 60; v2 is QUARANTINED ROLLED_BACK: 3 breaches in a row",
		"a delay":                  v2CheckedWith("delay_seconds: 120") + "wait 700; asked orders v2 130s; after RUNNING; orders 0; wait 25; " + v2RolledBack + "alarm none",
		"within the delay":         "checked delay_seconds: 120 " + tenMinutes + promotedEarly + "wait 100; " + v2Stays + "wait 90; " + v2RolledBack + "alarm none",
		"within the initial delay": "checked initial_delay_seconds: 200 " + tenMinutes + promotedEarly + "wait 180; alarm none; " + v2Stays + "wait 30; " + v2RolledBack + "alarm none",
		"an operator's rollback":   v2Checked + "wait 10; ROLLBACK; wait 2; after CANCELLED; orders 0; silent; alarm none",
		"an operator's weights":    v2Checked + "wait 10; weights v1 v2; wait 2; after CANCELLED: the checks of v2 ended early; orders 0; silent",
		"the next promotion": v2Checked + `promotes v3; earlier v3 was promoted; wait 65; v1 is RETIRED PROMOTED stop; v2 is STANDBY PROMOTED;
			orders 0; wait 62; v2 is SERVING PROMOTED`,
		"a query of stable":       "checked query: 'orders {{stable}}' " + tenMinutes + "; warned has no traffic after the promotion",
		"a rolling update's file": "update v1; rejects-checked after_promotion cannot be used with a rolling update",
		"a later rolling update":  "checked " + tenMinutes + "; update v1; up v1; update v1 v2; up v2; wait 3; v2 is HELD: after_promotion cannot be used with a rolling update",
	})
}

func TestMissingDataAfterThePromotion(t *testing.T) {
	const missing = v2Checked + "wait 90; orders none; "
	runLongScripts(t, map[string]string{
		"one gap is no alarm": missing + "wait 60; shows MISSING no series; alarm none; orders 5; wait 460; after PASSED; alarm none",
		"it returns": missing + "wait 200; alarm orders has no data after the promotion of v2; wait 600; v1 is STANDBY PROMOTED; " + v2Stays +
			"orders 5; wait 62; after PASSED; after but had no data for 1; alarm none; v1 is RETIRED PROMOTED stop",
		"a day at most": missing + "wait 200; outage 86600; wait 100; v1 is STANDBY PROMOTED; alarm v1 is kept; wait 15; v1 is RETIRED PROMOTED stop; " + v2Stays +
			"after UNCHECKED: orders left v2 unchecked; alarm none; silent",
		"advisory": v2CheckedWith("advisory: true") + "orders none; wait 200; alarm has no data; wait 405; v1 is RETIRED PROMOTED stop; after UNCHECKED",
	})
}

func TestBreachAfterThePromotionOnlyWarns(t *testing.T) {
	warns := func(because string) string {
		return "orders 0; wait 62; audited rollout.rollback 0; alarm orders breached after the promotion of v2: 0 is below 1; alarm because " + because +
			"; alarm dona rollout rollback checkout --to v1; "
	}
	const ends = "wait 600; v1 is STANDBY PROMOTED; orders 5; wait 62; after BREACHED; alarm none; v1 is RETIRED PROMOTED stop"
	runLongScripts(t, map[string]string{
		"a migration":           "checked " + tenMinutes + "; up v1; accept v2 migration; promotes v2; " + warns("a migration was accepted") + ends,
		"a later migration":     v2Checked + "wait 10; accept v2 migration; " + warns("a migration was accepted") + "after only raises an alarm",
		"promote --all":         "checked " + tenMinutes + "; up v1; release v2; " + warns("an operator promoted v2 with --all") + ends,
		"a later rollout":       v2Checked + "up v3; wait 5; ABORT; " + warns("the later rollout of v3 got traffic") + "after RUNNING; earlier-warns breached after",
		"during a later one":    "up v1; start-checked " + tenMinutes + "; promotes v2; up v3; start v3 v2; wait 5; " + warns("the later rollout of v3") + "v3 is ROLLING_OUT",
		"advisory":              v2CheckedWith("advisory: true") + warns("the check is advisory") + "wait 545; v1 is RETIRED PROMOTED stop; after BREACHED",
		"no old version":        v2Checked + "down v1; " + warns("v1 is not running") + "after only raises an alarm, because v1 is not running; up v1; wait 3; " + v2RolledBack + "alarm none",
		"a deployment":          v2Checked + "deploy blue; " + warns("a deployment") + "deploy done; wait 3; " + v2RolledBack + "alarm none",
		"not a pending rollout": v2Checked + "starting v3; wait 5; orders 0; wait 62; v1 is SERVING PROMOTED; v2 is QUARANTINED ROLLED_BACK; audited rollout.rollback 1",
	})
}

func TestRestoredVariantBreachesToo(t *testing.T) {
	const rollsBack = "wait 30; orders 0; wait 35; audited rollout.rollback 1; "
	runLongScripts(t, map[string]string{
		"the cause is elsewhere": v2Checked + rollsBack + `wait 15; after RESTORED_BREACHES: orders breaches on v1 too; alarm the cause is probably elsewhere;
			wait 400; v2 is QUARANTINED ROLLED_BACK; outage 3600; wait 5; v2 is QUARANTINED ROLLED_BACK stop; after the cause is probably elsewhere; alarm none; silent; ` +
			v2RolledBack + "audited rollout.promote 1",
		"it recovers later": v2Checked + rollsBack + "wait 100; orders 5; wait 62; after the cause was probably elsewhere; alarm none; silent",
		"a slow metric":     v2CheckedWith("initial_delay_seconds: 200") + rollsBack + "wait 180; alarm none; orders 5; wait 30; after passed on v1",
		"a fixed range":     v2CheckedWith("query: 'rate(orders[5m])'") + rollsBack + "wait 280; alarm none; orders 5; wait 30; after passed on v1",
		"no data":           v2Checked + rollsBack + "orders none; wait 200; alarm none; outage 3600; wait 5; after it is unknown whether v2 was the cause",
		"it is tried again": v2Checked + rollsBack + "wait 15; orders 5; LIFT_QUARANTINE v2; promotes v2; after RUNNING; earlier probably elsewhere; alarm none",
	})
}

func TestAfterPromotionIsValidated(t *testing.T) {
	once, sequential, tooLong, gate := latency(), latency(), latency(), comparegate.Query()
	once.When, sequential.Provider = donav1.AnalysisQuery_WHEN_EACH_STEP, "sequential"
	tooLong.AfterPromotionSeconds = 7 * 24 * 3600
	for _, q := range []*donav1.AnalysisQuery{once, sequential, tooLong, gate} {
		q.AfterPromotionSeconds++
		invalid, _ := errors.AsType[*refusal.Error](rollout.CheckStart(request(withQuery(q))))
		if invalid == nil || invalid.Field != "analysis[0].after_promotion_seconds" {
			t.Errorf("%v: got %v", q, invalid)
		}
	}
}
