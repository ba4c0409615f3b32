package oldtext_test

import (
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/oldtext/oldtexttest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func parse[M proto.Message](t *testing.T, m M, text string) M {
	t.Helper()
	if err := prototext.Unmarshal([]byte(text), m); err != nil {
		t.Fatal(err)
	}
	return m
}

// expectDerived requires that a client restores the typed fields of a message, and never changes them.
func expectDerived(t *testing.T, typed proto.Message) {
	t.Helper()
	if got := oldtexttest.Received(oldtexttest.Untyped(typed)); !proto.Equal(got, typed) {
		t.Errorf("got %v\nwant %v", got, typed)
	}
	for seed := range oldtexttest.Seeds {
		sent := oldtexttest.Scrambled(typed, seed)
		if got := oldtexttest.Received(sent); !proto.Equal(got, sent) {
			t.Errorf("received %v\nsent %v", got, sent)
		}
	}
}

func TestStatusIsCompletedInEveryResponse(t *testing.T) {
	rollout := parse(t, &donav1.RolloutStatus{}, `state: STATE_PAUSED canary_variant: "v2" reason: "paused by an operator" cause: CAUSE_OPERATOR
		analysis {name: "a" detail: "stale: measured in another step" cause: CAUSE_EARLIER_STEP}
		analysis {name: "b" detail: "stale: the exporter last wrote 3 h ago" cause: CAUSE_OTHER}
		warnings: "the service keeps failing on v2; users affected: 3"
		typed_warnings {kind: KIND_ROUTE_FAILING variant: "v2" text: "the service keeps failing on v2; users affected: 3"}
		summary {details: "v1 is failing requests (slow)"}
		typed_alarms {kind: KIND_SUCCESSOR_FAILING variant: "v1" text: "v1 is failing requests (slow)"}`)
	for _, response := range []proto.Message{
		rollout,
		&donav1.StatusReply{Rollout: rollout},
		&donav1.VariantStatus{Cause: donav1.VariantStatus_CAUSE_OTHER, Rollout: rollout},
		&donav1.ListRolloutsReply{Rollouts: []*donav1.RolloutDetail{{Status: rollout}}},
		&donav1.ListServiceSummariesReply{Services: []*donav1.ServiceSummary{{Service: "idle"}, {Rollout: rollout}}},
	} {
		expectDerived(t, response)
	}
}

func TestAlarmsOfAHost(t *testing.T) {
	h := parse(t, &donav1.HostStatus{}, `
		typed_alarms {kind: KIND_RELEASE service: "web" text: "service web: POST /save keeps failing on v2; users affected: 3"}
		typed_alarms {kind: KIND_RELEASE service: "web" text: "service web: abort of v2 is deferred until v1 can serve"}
		typed_alarms {kind: KIND_OTHER service: "web" text: "service web: the certificate of web.test is missing"}
		typed_alarms {kind: KIND_OTHER text: "pool main has no proxies"}`)
	for _, alarm := range h.TypedAlarms {
		h.Alarms = append(h.Alarms, alarm.Text)
	}
	expectDerived(t, h)
}

func TestOlderHostPassesOnStoredCauses(t *testing.T) {
	got := oldtexttest.Received(parse(t, &donav1.RolloutStatus{}, `
		analysis {verdict: VERDICT_MISSING detail: "not measured yet, says the script" cause: CAUSE_OTHER}
		analysis {verdict: VERDICT_MISSING detail: "stale: measured 9s ago, valid for 6s" cause: CAUSE_OTHER}`))
	if got.Analysis[0].Cause != donav1.AnalysisResult_CAUSE_OTHER || got.Analysis[1].Cause != donav1.AnalysisResult_CAUSE_EXPIRED {
		t.Errorf("got %v", got)
	}
}
