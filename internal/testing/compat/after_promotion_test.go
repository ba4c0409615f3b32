//go:build compat

package compat

import (
	"fmt"
	"net/http"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	salesScript = `#!/bin/sh
[ "$DONA_CHECK_ERRORS" = 0 ] || { echo "sales have failed"; exit 2; }
echo "sales work"
`
	// It runs for a week, which is the limit.
	salesCheck = `[{"name": "sales", "provider": "exec", "no_max_value": true, "interval_seconds": 2, "after_promotion_seconds": 604800}]`
)

// storeCheckAfterPromotion promotes v2 of the service till, with a check that keeps running. Only
// that check keeps v1. The returned function checks that it continues.
func (d *deployment) storeCheckAfterPromotion() (check func()) {
	d.dona("plugin cluster install --key signing.key --exec sales", d.Write("sales.sh", salesScript))
	d.enroll("--service till", "till")
	d.servePages(released, "till", "v1", nil)
	d.awaitEndpoints("till", 1) // the first variant to register becomes stable
	d.serveBrokenTill(released)
	d.awaitEndpoints("till", 2)
	d.retry("rollout start till --stable v1 --canary v2 --steps 100 --step 5s --standby 1s --no-traffic --analysis-file", d.Write("sales.json", salesCheck))
	d.awaitSalesPass(time.Now())
	before := d.checkAfterPromotion()

	return func() {
		d.awaitEndpoints("till", 2)
		d.expectRecords(d.checkAfterPromotion(), before)
		d.continueCheckAfterPromotion(released)
	}
}

// serveBrokenTill registers v2, whose fault shows only once a visitor requests /pay.
func (d *deployment) serveBrokenTill(v version) {
	d.servePages(v, "till", "v2", map[string]int{"/pay": http.StatusInternalServerError})
}

func (d *deployment) tillRollout() *donav1.RolloutStatus {
	return query(d, &donav1.StatusReply{}, "status till").GetRollout()
}

// checkAfterPromotion returns the part of that check's record that outlasts it.
func (d *deployment) checkAfterPromotion() map[string]proto.Message {
	r := d.tillRollout()
	after := &donav1.AfterPromotionStatus{Variant: r.GetAfterPromotion().GetVariant(), UntilUnix: r.GetAfterPromotion().GetUntilUnix()}
	return map[string]proto.Message{
		"checked promotion":         &donav1.RolloutStatus{Id: r.GetId(), State: r.GetState(), EndedUnix: r.GetEndedUnix()},
		"check after the promotion": after,
	}
}

// awaitSalesPass waits until the check has passed after both the promotion and the given time.
func (d *deployment) awaitSalesPass(since time.Time) {
	d.t.Helper()
	systest.Within(d.t, patience, func() error {
		r := d.tillRollout()
		running := r.GetAfterPromotion().GetState() == donav1.AfterPromotionStatus_STATE_RUNNING
		for _, result := range r.GetAnalysis() {
			passed := result.GetName() == "sales" && result.GetVerdict() == donav1.Verdict_VERDICT_PASS
			if running && passed && result.GetCheckedUnix() > max(since.Unix(), r.GetEndedUnix()) {
				return nil
			}
		}
		return fmt.Errorf("the check has not passed since the promotion: %v", r)
	})
}

// continueCheckAfterPromotion checks that the current host measures the stored check, and rolls back
// on its breach. In data that was saved over a week ago, the check must end instead, and v2 must stay.
func (d *deployment) continueCheckAfterPromotion(caller version) {
	t := d.t
	if d.restored { // until then, a breach only warns
		d.dona("store release")
	}
	proxy := d.Address()
	d.start(caller.program("dona"), "proxy", "--identity", d.Path("till"), "--service", "till", "--region", outside, "--listen", proxy)
	awaitVariant(t, proxy, page("v2"))
	if time.Now().Unix() >= d.tillRollout().GetAfterPromotion().GetUntilUnix() {
		d.awaitEndOfCheck()
		return
	}
	d.awaitSalesPass(time.Now())
	systest.Within(t, patience, func() error {
		if r := d.tillRollout(); r.GetState() == donav1.RolloutStatus_STATE_ROLLED_BACK {
			return nil
		}
		response, err := http.Get("http://" + proxy + "/pay")
		must(t, err)
		must(t, response.Body.Close())
		return fmt.Errorf("the check has not rolled back: %v", d.tillRollout())
	})
	if reason := d.tillRollout().GetReason(); !strings.Contains(reason, "after the promotion, sales: exit code 2: sales have failed") {
		t.Errorf("the reason is %q", reason)
	}
	awaitVariant(t, proxy, page("v1"))
}

func (d *deployment) awaitEndOfCheck() {
	systest.Within(d.t, patience, func() error {
		r := d.tillRollout()
		state := r.GetAfterPromotion().GetState()
		ended := state == donav1.AfterPromotionStatus_STATE_PASSED || state == donav1.AfterPromotionStatus_STATE_UNCHECKED
		if !ended || r.GetState() != donav1.RolloutStatus_STATE_PROMOTED {
			return fmt.Errorf("want a promotion whose check has ended, got %v", r)
		}
		return nil
	})
}
