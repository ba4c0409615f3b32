package oldrecords_test

import (
	"fmt"
	"hash/crc32"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// The sentences in these tests are those of released hosts. Do not update them.

func fromText[M proto.Message](t *testing.T, m M, text string) M {
	t.Helper()
	m = proto.CloneOf(m)
	if err := prototext.Unmarshal([]byte(text), m); err != nil {
		t.Fatal(err)
	}
	return m
}

// decode stores and reads a record twice, and requires that the second time changes nothing.
func decode[M proto.Message](t *testing.T, stored M) M {
	t.Helper()
	roundTrip := func(m M) M {
		value, err := proto.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		decoded := m.ProtoReflect().New().Interface().(M)
		if err := store.Parse("key", store.Record{Value: value}, decoded); err != nil {
			t.Fatal(err)
		}
		return decoded
	}
	once := roundTrip(stored)
	if twice := roundTrip(once); !proto.Equal(twice, once) {
		t.Errorf("the second conversion changed %v\nto %v", once, twice)
	}
	return once
}

func TestCausesOfRollouts(t *testing.T) {
	const breached = ` analysis {name: "q" verdict: VERDICT_BREACH detail: "2 is above 1"}`
	for record, want := range map[string]string{
		`reason: "a later dona ship requested v3"`:                   "CAUSE_WITHDRAWN ", // 0.7.0 and earlier have no by_operator
		`reason: "a later dona ship requested v3" by_operator: true`: "CAUSE_WITHDRAWN ",
		`reason: "it broke after a later dona ship requested v3"`:    "CAUSE_OTHER ",
		`reason: "aborted by an operator"`:                           "CAUSE_OPERATOR ",
		`reason: "rolled back to v1 by an operator"`:                 "CAUSE_OPERATOR ",
		`reason: "q: too slow" by_operator: true` + breached:         "CAUSE_OPERATOR ",
		`reason: "q: 2 is above 1"` + breached:                       "CAUSE_BREACH q",
		`reason: "after the rollback, GET / failed"`:                 "CAUSE_BREACH ",
		`reason: "after its promotion, GET / failed"`:                "CAUSE_BREACH_AFTER_PROMOTION ",
		`reason: "crashes of v2 during the rollout: 3 (limit 2)"`:    "CAUSE_CANARY_FAILED ",
		`reason: "no eligible endpoint of v2 for 30s"`:               "CAUSE_CANARY_FAILED ",

		`reason: "after the promotion, q: 2 is above 1" analysis {name: "q" verdict: VERDICT_PASS}`:             "CAUSE_BREACH_AFTER_PROMOTION q",
		`reason: "GET / failed; see" builtin_checks {name: "c" verdict: VERDICT_BREACH detail: "GET / failed"}`: "CAUSE_BREACH c",
		`reason: "progress deadline of 10m0s exceeded: q (no data)"`:                                            "CAUSE_DEADLINE ",
		`reason: "progress deadline of 10m0s exceeded: 1 not healthy yet: status 503"`:                          "CAUSE_NEVER_HEALTHY ",

		// A host of 0.8.0 has replaced the reason of a later host.
		`reason: "aborted by an operator" cause {cause: CAUSE_BREACH breached_check: "q" reason_crc32: 1}`: "CAUSE_OPERATOR ",
		`reason: "aborted by an operator" cause {cause: CAUSE_BREACH breached_check: "q"}`:                 "CAUSE_BREACH q",
	} {
		got := decode(t, fromText(t, &statev1.Rollout{}, fmt.Sprintf(`id: "b" %s previous {id: "a" %[1]s}`, record)))
		for _, r := range []*statev1.Rollout{got, got.Previous} {
			if cause := r.Cause.GetCause().String() + " " + r.Cause.GetBreachedCheck(); cause != want {
				t.Errorf("%s: got %q, want %q", record, cause, want)
			}
		}
	}
}

func TestCausesOfChecks(t *testing.T) {
	for check, want := range map[string]donav1.AnalysisResult_Cause{
		`verdict: VERDICT_BREACH detail: "not measured yet"`:                      donav1.AnalysisResult_CAUSE_OTHER,
		`verdict: VERDICT_MISSING detail: "not measured yet"`:                     donav1.AnalysisResult_CAUSE_NOT_MEASURED,
		`verdict: VERDICT_MISSING detail: "stale: measured in another step"`:      donav1.AnalysisResult_CAUSE_EARLIER_STEP,
		`verdict: VERDICT_MISSING detail: "stale: measured 9s ago, valid for 6s"`: donav1.AnalysisResult_CAUSE_EXPIRED,
		`verdict: VERDICT_MISSING detail: "stale: the exporter wrote 3 h ago"`:    donav1.AnalysisResult_CAUSE_OTHER,
		`verdict: VERDICT_PASS bound: "no absolute limit"`:                        donav1.AnalysisResult_CAUSE_NO_LIMIT,
		`verdict: VERDICT_PASS detail: "applies only before the first step"`:      donav1.AnalysisResult_CAUSE_NOT_APPLICABLE,
		`verdict: VERDICT_PASS detail: "nothing was compared"`:                    donav1.AnalysisResult_CAUSE_OTHER,

		`running_since_unix: 1 detail: "running on host a, for at most 5m0s"`:                                 donav1.AnalysisResult_CAUSE_RUNNING,
		`running_since_unix: 1 detail: "running on host a, for at most 5m0s; the last attempt: timeout"`:      donav1.AnalysisResult_CAUSE_RETRYING,
		`name: "built-in comparison" verdict: VERDICT_PASS detail: "no requests were compared with v1"`:       donav1.AnalysisResult_CAUSE_NOTHING_COMPARED,
		`name: "built-in rehearsal" verdict: VERDICT_PASS detail: "nothing was compared: v1 has no endpoint"`: donav1.AnalysisResult_CAUSE_NOTHING_COMPARED,
	} {
		r := decode(t, fromText(t, &statev1.Rollout{}, fmt.Sprintf(`id: "a" analysis {%s} builtin_checks {%[1]s} after_promotion_results {%[1]s}`, check)))
		h := decode(t, fromText(t, &statev1.VariantHistory{}, fmt.Sprintf(`promotion_watch {checks {result {%s}} checks {} rejected {%[1]s}}`, check)))
		watch := h.PromotionWatch
		for i, got := range []*donav1.AnalysisResult{r.Analysis[0], r.BuiltinChecks[0], r.AfterPromotionResults[0], watch.Checks[0].Result, watch.Rejected[0]} {
			if got.Cause != want {
				t.Errorf("%s: result %d has %s, want %s", check, i, got.Cause, want)
			}
		}
	}
}

func TestDifferenceInThePluginsState(t *testing.T) {
	const spec = `id: "a" spec {analysis {provider: "prometheus"} analysis {provider: "dona-compare"}} `
	for record, want := range map[string]string{
		`analysis_state: "" analysis_state: '{"concern":3,"difference":"slow:GET /"}'`:   "slow:GET /",
		`analysis_state: "" analysis_state: '{"difference":"slow"}' difference: "empty"`: "empty",
		`analysis_state: '{"difference":"slow"}' analysis_state: "not JSON"`:             "",
		``: "",
	} {
		if got := decode(t, fromText(t, &statev1.Rollout{}, spec+record)).Difference; got != want {
			t.Errorf("%s: got %q, want %q", record, got, want)
		}
	}
}

const routeWarning = `"POST /it's keeps failing on v2; see dona rollout status web; it failed (500) for 9 of 9 requests; users affected: 3` +
	`; to go back, run: dona rollout rollback web --to v1` +
	`; to accept it, run: dona rollout accept web --variant v2 --difference 'failure:POST /it'\\''s'"`

func TestConversions(t *testing.T) {
	const undone = `"v2 was rolled back, but serves again because v1 fails too, so release a fix"`
	history := &statev1.VariantHistory{}
	for name, c := range map[string]struct {
		record       proto.Message
		stored, want string
	}{
		"a withdrawn variant of 0.8.0": {
			history,
			`variants {reason: "a later dona ship requested v3"} variants {reason: "aborted by an operator"}`,
			`variants {reason: "a later dona ship requested v3" cause: CAUSE_WITHDRAWN} variants {reason: "aborted by an operator"}`,
		},
		"accepted failures of 0.8.0": {
			history,
			`variants {failing_successor: "v2" failures_accepted: true} variants {failing_successor: "v2"}`,
			`variants {} variants {failing_successor: "v2"}`,
		},
		"concerns of 0.8.0": {
			history,
			`suspicions {warnings: ` + routeWarning + ` concerns {warning: ` + routeWarning + `} concerns {warning: "a test is running"}}`,
			`suspicions {warnings: ` + routeWarning + ` concerns {warning: ` + routeWarning + ` go_back: "v1"} concerns {warning: "a test is running" go_back: ""}}`,
		},
		"warnings of 0.7.0": {
			history,
			`suspicions {warnings: [` + routeWarning + `, ` + undone + `] kept: "v1"} bake_rollback {alarm: ` + undone + `}`,
			`suspicions {warnings: ` + undone + ` kept: "v1"} bake_rollback {alarm: ` + undone + `}`,
		},
		"a standby trial of 0.6.0": {
			&statev1.Weights{},
			`weights {variant: "v2" weight: 100} weights {variant: "v1" standby: true trial_basis_points: 1000}`,
			`weights {variant: "v2" weight: 100} weights {variant: "v1" standby: true}`,
		},
		"exposures of 0.1.0": {
			&statev1.ExposureWindow{},
			`tallies {seconds: [7, 9]} tallies {seconds: 8}`,
			`tallies {seconds: [7, 9]} tallies {seconds: 8} used_ms: 9000`,
		},
		"alarms of 0.8.0": {
			&statev1.AnnouncedAlarms{},
			`alarms {key: "a" value {text: "checks of service web: 3 of 4 started failing"}}
			alarms {key: "b" value {text: "snapshot of shop is incomplete"}}
			alarms {key: "c" value {text: "pool main has no proxies"}}`,
			`alarms {key: "a" value {text: "checks of service web: 3 of 4 started failing" identity: "a" service: "web"}}
			alarms {key: "b" value {text: "snapshot of shop is incomplete" identity: "b" service: "shop"}}
			alarms {key: "c" value {text: "pool main has no proxies" identity: "c"}}`,
		},
	} {
		if got, want := decode(t, fromText(t, c.record, c.stored)), fromText(t, c.record, c.want); !proto.Equal(got, want) {
			t.Errorf("%s: got %v\nwant %v", name, got, want)
		}
	}
}

// A user's own words in a current record may look like the sentences of an earlier release.
func TestCurrentRecordsAreUnchanged(t *testing.T) {
	const reason = "a later dona ship requested v3"
	rollout := fmt.Sprintf(`id: "a" reason: %q cause {cause: CAUSE_OPERATOR reason_crc32: %d}
		analysis {verdict: VERDICT_MISSING detail: "not measured yet" cause: CAUSE_OTHER}
		spec {analysis {provider: "dona-compare"}} analysis_state: '{"difference":"slow"}'`, reason, crc32.ChecksumIEEE([]byte(reason)))
	history := fmt.Sprintf(`variants {reason: %q cause: CAUSE_OTHER} suspicions {warnings: %s concerns {warning: %[2]s go_back: ""}}`, reason, routeWarning)
	for _, record := range []proto.Message{
		&statev1.Rollout{},
		fromText(t, &statev1.Rollout{}, rollout),
		fromText(t, &statev1.VariantHistory{}, history),
		fromText(t, &statev1.ExposureWindow{}, `tallies {seconds: 9} used_ms: 8500`),
		fromText(t, &statev1.AnnouncedAlarms{}, `alarms {key: "a" value {text: "service web: is only in the text" identity: "b"}}`),
	} {
		if got := decode(t, record); !proto.Equal(got, record) {
			t.Errorf("got %v\nwant %v", got, record)
		}
	}
}
