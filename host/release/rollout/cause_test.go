package rollout_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/testing/sentencetest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A causeCase leads a rollout into a state whose sentences quote a user's text.
type causeCase struct {
	name string
	run  func(r *rig, text string)
	want string // the causes of the variant, the rollout and its first check
}

func checkReturns(settings string, verdict rollout.Verdict, seconds int) func(*rig, string) {
	return func(r *rig, text string) {
		r.analyzer.say("q", rollout.Measurement{Verdict: verdict, Detail: text})
		r.begin("analysis{" + promQuery + settings + "}")
		r.healthy(seconds)
	}
}

func endpointFails(settings string, crashed bool, seconds int) func(*rig, string) {
	return func(r *rig, text string) {
		r.down("v2", "eu", session.Goodbye)
		r.beginAutomatic(settings)
		beat := &donav1.EndpointHeartbeat{EndpointId: "v2eu", Address: "127.0.0.1:1", Variant: "v2", Region: "eu", Draining: true, Failed: crashed, Failure: text}
		r.update(func(tx store.Tx) error {
			return r.plane.Registered(tx, &statev1.Lease{Scope: svc, Id: beat.EndpointId}, nil, beat)
		})
		r.wait(seconds)
	}
}

func (r *rig) abortWith(reason string, withdrawal bool) {
	request := &donav1.ControlRolloutRequest{Service: svc, Action: donav1.ControlRolloutRequest_ACTION_ABORT, Reason: reason, Withdrawal: withdrawal}
	if _, err := r.c.Control(r.ctx, "local:dev", request); err != nil {
		r.t.Fatal(err)
	}
}

var causeCases = []causeCase{
	{"no result", checkReturns("", rollout.Missing, 14), "OTHER OTHER OTHER"},
	{"no result before traffic", checkReturns("when:WHEN_BEFORE_TRAFFIC", rollout.Missing, 3), "OTHER OTHER OTHER"},
	{"pass", checkReturns("", rollout.Pass, 4), "OTHER OTHER OTHER"},
	{"breach", checkReturns("", rollout.Breach, 4), "OTHER BREACH(q) OTHER"},
	{"advisory breach", checkReturns("advisory:true", rollout.Breach, 4), "OTHER OTHER OTHER"},
	{"not measured", checkReturns("", rollout.Pass, 0), "OTHER OTHER NOT_MEASURED"},
	{"breach after the promotion", func(r *rig, text string) {
		r.analyzer.say("q", rollout.Measurement{Verdict: rollout.Pass, Detail: text})
		r.begin("steps:100 standby_seconds:120 analysis{" + promQuery + "after_promotion_seconds:60}")
		r.healthy(14)
		r.want(promoted)
		r.analyzer.say("q", rollout.Measurement{Verdict: rollout.Breach, Detail: text})
		r.wait(60)
	}, "OTHER BREACH_AFTER_PROMOTION(q) OTHER CHECK_BREACHED"},
	{"plugin error past the deadline", func(r *rig, text string) {
		r.analyzer.errs["q"] = errors.New(text)
		r.begin("progress_deadline_seconds:12 analysis{" + promQuery + "}")
		r.healthy(15)
	}, "OTHER OTHER OTHER DEADLINE_EXCEEDED"},
	{"abort at the deadline", func(r *rig, text string) {
		r.analyzer.say("q", rollout.Measurement{Verdict: rollout.Missing, Detail: text})
		r.begin("progress_deadline_seconds:12 abort_on_deadline:true analysis{" + promQuery + "}")
		r.healthy(15)
	}, "OTHER DEADLINE OTHER"},
	{"expired result", func(r *rig, text string) {
		checkReturns("", rollout.Pass, 3)(r, text)
		r.analyzer.mu.Lock()
		r.analyzer.block = make(chan struct{})
		r.analyzer.mu.Unlock()
		r.editRecord(func(record *statev1.Rollout) { record.AnalysisBeganMs[0] -= 60_000 })
	}, "OTHER OTHER EXPIRED"},
	{"first attempt", func(r *rig, _ string) {
		r.hang()
		r.begin("analysis{" + promQuery + "when:WHEN_BEFORE_TRAFFIC}")
		r.wait(3)
	}, "OTHER OTHER RUNNING"},
	{"deferred rollback", func(r *rig, text string) {
		checkReturns("", rollout.Pass, 3)(r, text)
		r.down("v1", "eu", session.Goodbye)
		r.analyzer.say("q", rollout.Measurement{Verdict: rollout.Breach, Detail: text})
		r.wait(4)
	}, "OTHER BREACH(q) OTHER DEFERRED"},
	{"deferred rollback that completes", func(r *rig, text string) {
		r.analyzer.say("q", rollout.Measurement{Verdict: rollout.Breach, Detail: text})
		r.begin("analysis{" + promQuery + "}")
		r.down("v1", "eu", session.Goodbye)
		r.wait(4)
		r.up("v1", "eu")
		r.wait(2)
		r.want(rolledBack)
	}, "OTHER BREACH(q) OTHER"},
	{"slow start", endpointFails("", false, 25), "OTHER STARTING OTHER"},
	{"crash at startup", endpointFails("", true, 2), "OTHER CRASHED_AT_STARTUP OTHER"},
	{"too many crashes", endpointFails("max_crashes:0", true, 2), "OTHER CANARY_FAILED OTHER"},
	{"never healthy", endpointFails("progress_deadline_seconds:12", false, 15), "OTHER NEVER_HEALTHY OTHER"},
	{"abort", func(r *rig, text string) {
		r.begin("")
		r.abortWith("aborted by an operator; "+text, false)
	}, "OTHER OPERATOR OTHER"},
	{"withdrawal", func(r *rig, text string) {
		r.begin("")
		r.abortWith("a later dona ship requested "+text, true)
	}, "WITHDRAWN WITHDRAWN OTHER"},
}

func (r *rig) canaryStatus() (v *donav1.VariantStatus) {
	r.view(func(tx store.ReadTx) (err error) {
		v, err = r.c.VariantStatus(tx, svc, "v2")
		return err
	})
	return v
}

func causesOf(v *donav1.VariantStatus) string {
	st := v.Rollout
	text := fmt.Sprint(v.Cause, " ", st.Cause)
	if st.BreachedCheck != "" {
		text += "(" + st.BreachedCheck + ")"
	}
	text += " " + st.Analysis[0].Cause.String()
	for _, alert := range slices.Concat(st.TypedAlarms, st.TypedWarnings) {
		text += " " + alert.Kind.String()
	}
	return strings.NewReplacer("CAUSE_", "", "KIND_", "").Replace(text)
}

// decisionsOf describes all that must not depend on a user's text.
func decisionsOf(v *donav1.VariantStatus) string {
	s := v.Rollout.Summary
	text := fmt.Sprintln(causesOf(v), v.State, v.Outcome, v.Rollout.State, s.Level, s.NeedsAttention, s.UsersFailing, s.Variant)
	for _, action := range s.Actions {
		text += fmt.Sprintln(action.Kind, strings.ReplaceAll(action.Command, v.Rollout.Id, "ID"))
	}
	return text
}

const plainText = "the exporter last wrote 3 h ago"

// expectCauses requires the same decisions with a plain text and with the host's own phrases.
func expectCauses(t *testing.T, c causeCase) {
	var want string
	withRig(t, c.name, func(r *rig) {
		c.run(r, plainText)
		v := r.canaryStatus()
		if want = decisionsOf(v); causesOf(v) != c.want {
			r.t.Errorf("causes %q, want %q: %v", causesOf(v), c.want, v)
		}
	})
	for seed := range sentencetest.Seeds {
		withRig(t, fmt.Sprint(c.name, "/", seed), func(r *rig) {
			c.run(r, sentencetest.Text(seed))
			v := r.canaryStatus()
			if got := decisionsOf(v); got != want {
				r.t.Errorf("with %q:\n%swant\n%s", sentencetest.Text(seed), got, want)
			}
		})
	}
}

func TestUsersTextDecidesNothing(t *testing.T) {
	for _, c := range causeCases {
		expectCauses(t, c)
	}
}

func TestWithdrawalInAnOldRecord(t *testing.T) {
	withRig(t, "abort", func(r *rig) {
		expect := func(want string) {
			r.t.Helper()
			if got := causesOf(r.canaryStatus()); got != want {
				r.t.Errorf("causes %q, want %q", got, want)
			}
		}
		r.begin("")
		r.abortWith("a later dona ship requested v3", false)
		expect("OTHER OPERATOR OTHER")
		r.editRecord(func(record *statev1.Rollout) { record.Cause = nil }) // as 0.8.0 stored it
		expect("WITHDRAWN WITHDRAWN OTHER")
	})
}

func TestWithdrawalOutlastsItsRollout(t *testing.T) {
	for name, c := range map[string]struct {
		reason     string
		withdrawal bool
		want       donav1.VariantStatus_Cause
	}{
		"withdrawal": {"no longer wanted", true, donav1.VariantStatus_CAUSE_WITHDRAWN},
		"abort":      {"it broke after a later dona ship requested v3", false, donav1.VariantStatus_CAUSE_OTHER},
	} {
		withRig(t, name, func(r *rig) {
			r.beginAutomatic("")
			r.abortWith(c.reason, c.withdrawal)
			r.up("v3", "eu")
			for i := 0; i < 100 && r.canaryStatus().Rollout != nil; i++ {
				r.start(request(func(req *donav1.StartRolloutRequest) { req.CanaryVariant, req.Retry = "v3", true }))
				r.do("ABORT")
				r.wait(1)
			}
			if v := r.canaryStatus(); v.Rollout != nil || v.Cause != c.want {
				r.t.Errorf("got %v, want %s without a rollout", v, c.want)
			}
		})
	}
}
