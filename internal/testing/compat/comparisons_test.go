//go:build compat

package compat

import (
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// storeComparisons leaves three records of the compare gate, for variants that return 404: the
// history of a rollback (v2), the evidence of a rollout in progress (v3), and a difference that
// is accepted for a later one (v4). The returned function checks them.
func (d *deployment) storeComparisons() (check func()) {
	t := d.t
	d.enroll("--service pages", "pages")
	d.serve("pages", "v1", "pages")
	for _, variant := range []string{"v2", "v3", "v4"} {
		d.start(released.program("dona"), "register", "pages", "--identity", d.Path("pages"), "--variant", variant, "--address", systest.Serve(t, http.NotFound))
	}
	d.awaitEndpoints("pages", 4)
	proxy := d.Address()
	d.start(released.program("dona"), "proxy", "--identity", d.Path("pages"), "--service", "pages", "--sticky", "--region", outside, "--listen", proxy)
	systest.Within(t, patience, func() error {
		_, err := browse(proxy, "navigate", nil)
		return err
	})
	start := func(variant string) {
		d.retry("rollout start pages --stable v1 --gate compare --steps 50,100 --step 1h --supersede --canary", variant)
	}
	report := func(flags string) *donav1.RolloutDetail {
		return query(d, &donav1.RolloutDetail{}, "rollout report pages "+flags)
	}
	visitUntil := func(done func(*donav1.RolloutDetail) bool) (detail *donav1.RolloutDetail) {
		t.Helper()
		systest.Within(t, patience, func() error {
			if detail = report(""); done(detail) {
				return nil
			}
			sendRequests(t, proxy, 20)
			return fmt.Errorf("the rollout is still %v, with %d canary requests", detail.GetStatus(), canaryRequests(detail))
		})
		return detail
	}

	start("v2")
	rolledBack := visitUntil(func(r *donav1.RolloutDetail) bool {
		return r.GetStatus().GetState() == donav1.RolloutStatus_STATE_ROLLED_BACK
	}).GetStatus().GetId()
	d.dona("rollout accept pages --variant v3 --difference not-found")
	d.dona("rollout accept pages --variant v4 --difference not-found --difference", "redirect:GET /cart")
	start("v3")
	counted := canaryRequests(visitUntil(func(r *donav1.RolloutDetail) bool { return canaryRequests(r) >= 20 }))
	history := func() map[string]proto.Message {
		d.dona("rollout list pages --save rollouts.json")
		text, err := os.ReadFile(d.Path("rollouts.json"))
		must(t, err)
		var records pluginv1.RolloutRecords
		must(t, protojson.Unmarshal(text, &records))
		past := report("--id " + rolledBack)
		return map[string]proto.Message{"step records": &records, "verdict": past.GetStatus(), "comparison": past.GetComparison()}
	}
	before := history()

	return func() {
		d.expectRecords(history(), before)
		replay, err := d.Run(current.program("dona"), "--timeout=1m", "rollout", "replay", "pages",
			"-f", d.Write("pages.yaml", "{service: pages, rollout: {gate: compare}}"))
		if err != nil || !strings.Contains(string(replay), "BREACH") {
			t.Errorf("a replay does not repeat the rollback: %v\n%s", err, replay)
		}
		running := report("")
		if got := canaryRequests(running); got < counted {
			t.Errorf("the rollout in progress has %d canary requests, and had %d", got, counted)
		}
		if got := running.GetComparison().GetAccepted(); !slices.Equal(got, []string{"not-found"}) {
			t.Errorf("the rollout in progress accepts %q", got)
		}

		d.awaitEndpoints("pages", 2)
		start("v4")
		next := visitUntil(func(r *donav1.RolloutDetail) bool { return canaryRequests(r) > 0 })
		if got := next.GetComparison().GetAccepted(); !slices.Equal(got, []string{"not-found", "redirect:GET /cart"}) {
			t.Errorf("the next rollout accepts %q", got)
		}
	}
}

func canaryRequests(r *donav1.RolloutDetail) uint64 {
	return r.GetComparison().GetAll().GetCanary().GetRequests()
}
