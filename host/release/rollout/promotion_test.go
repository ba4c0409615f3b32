package rollout_test

import (
	"strings"
	"testing"

	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func (r *rig) keepCanary() {
	r.t.Helper()
	req := &donav1.SetWeightsRequest{Service: svc, Shares: []*donav1.VariantShare{{Variant: "v2", BasisPoints: 10000}}}
	if err := r.c.SetWeights(r.ctx, "local:dev", req, func(store.ReadTx) error { return nil }); err != nil {
		r.t.Fatal(err)
	}
}

func TestUnfinishedRollbackKeepsThePromotion(t *testing.T) {
	for name, end := range map[string]func(*rig){
		"cancelled": (*rig).keepCanary,
		"replaced by a fix": func(r *rig) {
			r.up("v3", "eu")
			r.begin(`canary_variant:"v3" stable_variant:"v2"`)
		},
	} {
		withRig(t, name, func(r *rig) {
			r.begin("")
			r.healthy(21)
			r.want(promoted)
			before := r.detail("")
			r.down("v1", "eu", session.Goodbye)
			r.wait(60)
			r.do("ROLLBACK")
			r.want("HOLDING v2=100")
			end(r)
			after := r.detail(before.Status.Id)
			got, want := after.Status, before.Status
			if got.State != want.State || got.Reason != want.Reason || after.EndedUnixMs != before.EndedUnixMs {
				r.t.Errorf("got %v, want %v", got, want)
			}
			if got.Outcome != want.Outcome || !strings.HasPrefix(got.Summary.Headline, "v2 was promoted, after ") {
				r.t.Errorf("got %q and %q, want %q", got.Outcome, got.Summary.Headline, want.Outcome)
			}
		})
	}
}

func TestCancelledRollbackOfACanaryKeepsItsReason(t *testing.T) {
	withRig(t, "during a step", func(r *rig) {
		r.begin("")
		r.healthy(2)
		r.down("v1", "eu", session.Goodbye)
		r.do("ROLLBACK")
		r.keepCanary()
		r.want("SUPERSEDED v2=100")
		st := r.status()
		if st.Outcome != "the rollback of v2 was not completed" || st.Summary.Evidence[0].Text != "because" {
			r.t.Errorf("got %q, %v", st.Outcome, st.Summary)
		}
	})
}

func TestRollbackKeepsItsReasonWhileStableIsDown(t *testing.T) {
	withRig(t, "after a breach", func(r *rig) {
		r.begin("")
		r.serve(3, behaviour{failed: 100}, behaviour{})
		r.want(rolledBack)
		want := r.status().Summary.Headline
		r.down("v1", "eu", session.Goodbye)
		r.wait(5)
		const down = "v1 has no healthy instance"
		if st := r.status(); st.Outcome != want || st.Summary.Headline != down {
			r.t.Errorf("the status has the outcome %q and the headline %q", st.Outcome, st.Summary.Headline)
		}
		if report := r.detail("").Status.Summary; report.Headline != want || !strings.Contains(report.Now, down) {
			r.t.Errorf("the report is %v, want the headline %q", report, want)
		}
	})
}
