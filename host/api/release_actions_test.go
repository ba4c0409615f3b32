package api_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A stagedRelease is a service with the variants v1 and v2, which a test brings into some state.
type stagedRelease struct {
	*edge
	service string
	running map[string]held
}

func (r stagedRelease) run(variants ...string) {
	for _, variant := range variants {
		r.running[variant] = r.variant(r.service, variant)
	}
}

func (r stagedRelease) stopVariant(variant string) {
	fatal(r.t, r.running[variant].stream.CloseSend())
	fatal(r.t, r.running[variant].ended())
}

func (r stagedRelease) must(action donav1.ControlRolloutRequest_Action) {
	r.t.Helper()
	_, err := r.control(r.service, action, "")
	fatal(r.t, err)
}

func (r stagedRelease) begin() {
	r.run("v2")
	fatal(r.t, r.start(of(r.service, 3600)))
	r.until(r.service, donav1.RolloutStatus_STATE_PROGRESSING)
}

func (r stagedRelease) promote() {
	r.begin()
	for range 3 {
		r.must(donav1.ControlRolloutRequest_ACTION_PROMOTE_STEP)
	}
}

func (r stagedRelease) offers() *donav1.ReleaseActions {
	r.t.Helper()
	offers, err := donav1.NewInsightsClient(r.conn).GetReleaseActions(ctx(r.t), &donav1.GetReleaseActionsRequest{Service: r.service})
	fatal(r.t, err)
	return offers
}

func (r stagedRelease) take(action *donav1.ReleaseAction) (err error) {
	if action.GetWeights() != nil {
		_, err = r.client.SetWeights(ctx(r.t), action.GetWeights())
	} else {
		_, err = r.client.ControlRollout(ctx(r.t), action.GetControl())
	}
	return err
}

// outcome has all that an action can change.
func (r stagedRelease) outcome() string {
	s := r.status(r.service)
	return fmt.Sprint(s.Rollout.GetState(), s.Rollout.GetStepIndex(), s.Rollout.GetAlarm(), s.Config.QuarantinedVariants, sharesOf(s.Traffic))
}

func sharesOf(traffic *donav1.TrafficSplit) string {
	var shares []string
	for _, s := range traffic.GetShares() {
		if s.BasisPoints > 0 {
			shares = append(shares, fmt.Sprintf("%s=%d", s.Variant, s.BasisPoints/100))
		}
	}
	return strings.Join(shares, " ")
}

var releaseStates = []struct {
	name    string
	stage   func(stagedRelease)
	traffic string
	labels  string
}{
	{"registered", func(r stagedRelease) { r.run("v2") }, "v1=100", ""},
	{"pending", func(r stagedRelease) { fatal(r.t, r.start(of(r.service, 3600))) }, "v1=100", "Pause|Roll back|Abort"},
	{"progressing", stagedRelease.begin, "v2=10 v1=90", "Pause|Promote|Skip to the next step|Roll back|Abort"},
	{"paused", func(r stagedRelease) {
		r.begin()
		r.must(donav1.ControlRolloutRequest_ACTION_PAUSE)
	}, "v2=10 v1=90", "Resume|Cancel the release of v2|Promote|Skip to the next step|Roll back"},
	{"canary stopped", func(r stagedRelease) {
		r.begin()
		r.stopVariant("v2")
	}, "v1=100", "Go back to v1 from v2|Pause|Abort"},
	{"stable stopped", func(r stagedRelease) {
		r.begin()
		r.stopVariant("v1")
	}, "v2=100", "Pause|Promote|Skip to the next step|Roll back|Abort"},
	{"promoted", stagedRelease.promote, "v2=100", "Go back to v1"},
	{"standby serves", func(r stagedRelease) {
		r.promote()
		r.stopVariant("v2")
	}, "v1=100", "Go back to v1 from v2"},
	{"barred standby", func(r stagedRelease) {
		r.begin()
		r.must(donav1.ControlRolloutRequest_ACTION_PROMOTE_ALL)
		r.stopVariant("v2")
	}, "", "Go back to v1 from v2"},
	{"nothing serves", func(r stagedRelease) {
		r.promote()
		r.stopVariant("v1")
		r.stopVariant("v2")
	}, "", "Go back to v1"},
	{"deferred rollback", func(r stagedRelease) {
		r.promote()
		r.stopVariant("v1")
		r.must(donav1.ControlRolloutRequest_ACTION_ROLLBACK)
	}, "v2=100", "Cancel the rollback, and keep v2"},
	{"cancelled rollback", func(r stagedRelease) {
		r.promote()
		r.stopVariant("v1")
		r.must(donav1.ControlRolloutRequest_ACTION_ROLLBACK)
		fatal(r.t, r.take(r.offers().Actions[0]))
		r.run("v1")
	}, "v2=100", "Go back to v1|Roll back"},
	{"deferred abort", func(r stagedRelease) {
		r.begin()
		r.stopVariant("v1")
		r.must(donav1.ControlRolloutRequest_ACTION_ABORT)
	}, "v2=100", "Cancel the abort, and keep v2|Roll back"},
	{"aborted", func(r stagedRelease) {
		r.begin()
		r.must(donav1.ControlRolloutRequest_ACTION_ABORT)
	}, "v1=100", "Quarantine v2"},
	{"rolled back", func(r stagedRelease) {
		r.begin()
		r.must(donav1.ControlRolloutRequest_ACTION_ROLLBACK)
	}, "v1=100", "Allow v2 again"},
}

// TestOfferedActionsAreTheAcceptedOnes sends every offer and every other request to its own copy of each state.
func TestOfferedActionsAreTheAcceptedOnes(t *testing.T) {
	t.Parallel()
	for _, state := range releaseStates {
		t.Run(state.name, func(t *testing.T) {
			t.Parallel()
			e, copies := newEdge(t, withHeartbeat(time.Hour)), 0
			stage := func() stagedRelease {
				copies++
				r := stagedRelease{e, fmt.Sprint("web", copies), map[string]held{}}
				r.run("v1")
				state.stage(r)
				return r
			}
			first := stage()
			before, audited := first.outcome(), first.status(first.service).AuditSequence
			offers := first.offers().Actions
			if s := first.status(first.service); first.outcome() != before || s.AuditSequence != audited {
				t.Errorf("listing the actions changed %s to %s, or wrote an audit entry", before, first.outcome())
			}
			checkTraffic(first, state.traffic)

			var labels []string
			offered := map[string]bool{}
			for i, offer := range offers {
				r := stage()
				fatal(t, r.take(r.offers().Actions[i]))
				if r.outcome() == before || offered[r.outcome()] {
					t.Errorf("%q changes nothing, or repeats another action: %s", offer.Label, r.outcome())
				}
				checkTraffic(r, sharesOf(offer.Traffic))
				if deferred := r.status(r.service).Rollout.Alarm != ""; deferred != offer.Deferred {
					t.Errorf("%q: deferred is %t, but the result is %s", offer.Label, offer.Deferred, r.outcome())
				}
				labels, offered[r.outcome()] = append(labels, offer.Label), true
			}
			if got := strings.Join(labels, "|"); got != state.labels {
				t.Errorf("the actions are %q, want %q", got, state.labels)
			}

			r := stage()
			for _, req := range everyControl() {
				req.Service = r.service
				_, err := r.client.ControlRollout(ctx(t), req)
				if code := status.Code(err); code == codes.FailedPrecondition || code == codes.NotFound {
					continue
				}
				fatal(t, err)
				if after := r.outcome(); after != before && !offered[after] {
					t.Errorf("%v is accepted and leads to %s, but is not offered", req, after)
				}
				r = stage()
			}
		})
	}
}

func everyControl() (all []*donav1.ControlRolloutRequest) {
	for number := range donav1.ControlRolloutRequest_Action_name {
		switch action := donav1.ControlRolloutRequest_Action(number); action {
		case donav1.ControlRolloutRequest_ACTION_UNSPECIFIED:
		case donav1.ControlRolloutRequest_ACTION_ROLLBACK_TO, donav1.ControlRolloutRequest_ACTION_LIFT_QUARANTINE:
			all = append(all, &donav1.ControlRolloutRequest{Action: action, Variant: "v1"}, &donav1.ControlRolloutRequest{Action: action, Variant: "v2"})
		default:
			all = append(all, &donav1.ControlRolloutRequest{Action: action})
		}
	}
	return all
}

// checkTraffic reads the split from the status, which builds a snapshot, and from the list, which may not.
func checkTraffic(r stagedRelease, want string) {
	r.t.Helper()
	list, err := donav1.NewInsightsClient(r.conn).ListServiceSummaries(ctx(r.t), &donav1.ListServiceSummariesRequest{Query: r.service})
	fatal(r.t, err)
	traffic := r.status(r.service).Traffic
	if sharesOf(traffic) != want || !proto.Equal(list.Services[0].Traffic, traffic) {
		r.t.Errorf("the split is %v in the status and %v in the list, want %q", traffic, list.Services[0].Traffic, want)
	}
}

func TestAbortDescribesWhatHappensToTheCanary(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name    string
		standby *uint32
		effect  string
	}{
		{"kept", nil, "v2 keeps running and is not quarantined"},
		{"retired", new(uint32(600)), "v2 is retired and dona run stops its instances"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			r := stagedRelease{newEdge(t, withHeartbeat(time.Hour)), "web", map[string]held{}}
			r.run("v1", "v2")
			req := of("web", 3600)
			req.StandbySeconds = c.standby
			fatal(t, r.start(req))
			r.until("web", donav1.RolloutStatus_STATE_PROGRESSING)
			offers := r.offers().Actions
			abort := offers[slices.IndexFunc(offers, func(a *donav1.ReleaseAction) bool { return a.Label == "Abort" })]
			if !strings.Contains(abort.Effect, c.effect) {
				t.Errorf("the effect is %q, want %q", abort.Effect, c.effect)
			}
			fatal(t, r.take(abort))
			_, err := r.control("web", donav1.ControlRolloutRequest_ACTION_LIFT_QUARANTINE, "v2")
			if strings.Contains(abort.Effect, "dona rollout lift web v2") != (err == nil) {
				t.Errorf("the effect is %q, but a lift returns %v", abort.Effect, err)
			}
		})
	}
}

func TestAdviceSuitsAStoppedAndAnUnhealthyVersion(t *testing.T) {
	t.Parallel()
	r := stagedRelease{newEdge(t, withHeartbeat(time.Hour)), "web", map[string]held{}}
	r.run("v1")
	r.begin()
	r.must(donav1.ControlRolloutRequest_ACTION_PROMOTE_ALL)
	r.stopVariant("v2")
	if summary := r.status("web").Rollout.Summary.String(); !strings.Contains(summary, "Start or repair v2") {
		t.Errorf("the summary is %s", summary)
	}
}

func TestRolloutChoices(t *testing.T) {
	t.Parallel()
	r := stagedRelease{newEdge(t, withHeartbeat(time.Hour)), "web", map[string]held{}}
	check := func(stable, newest string, candidates ...string) {
		t.Helper()
		got := r.offers().Start
		slices.Sort(got.Candidates) // two can register in the same millisecond
		same := strings.Join(got.StableVariants, " ") == stable && got.Newest == newest && slices.Equal(got.Candidates, candidates)
		if !same || (got.Obstacle == "") != (len(candidates) > 0) {
			t.Fatalf("the choices are %v, want stable %q, newest %q and %v", got, stable, newest, candidates)
		}
	}
	r.run("v1")
	check("v1", "")
	r.run("v2")
	check("v1", "v2", "v2")
	fatal(t, r.start(of("web", 3600)))
	check("", "")
	r.until("web", donav1.RolloutStatus_STATE_PROGRESSING)
	r.must(donav1.ControlRolloutRequest_ACTION_PROMOTE_ALL)
	check("v2", "") // v1 is the standby
	r.run("v10")
	check("v2", "v10", "v10")
	r.run("v3")
	check("v2", "", "v10", "v3") // either may only have restarted
	r.stopVariant("v3")
	r.stopVariant("v1")
	r.must(donav1.ControlRolloutRequest_ACTION_ROLLBACK)
	check("v1", "v10", "v10")

	keep := r.offers().Actions[0]
	fatal(t, r.start(start(func(req *donav1.StartRolloutRequest) { req.CanaryVariant = "v10" })))
	refused(t, "the action of an earlier rollout", r.take(keep), codes.FailedPrecondition, "rollout_id")
}
