package rollout

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// writtenSettings parses protobuf text, and lists its fields and the given zero ones as overrides.
func writtenSettings(t *testing.T, text string, zero ...string) *donav1.StartRolloutRequest {
	t.Helper()
	r := &donav1.StartRolloutRequest{}
	if err := prototext.Unmarshal([]byte(text), r); err != nil {
		t.Fatal(err)
	}
	r.ProtoReflect().Range(func(field protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
		zero = append(zero, string(field.Name()))
		return true
	})
	return limits.Override(r, zero...)
}

func TestRequestOverridesStoredSettings(t *testing.T) {
	const (
		approval = `schedule {approval: true} schedule {basis_points: 10000} `
		smoke    = `analysis {name: "smoke" provider: "exec" no_max_value: true} `
		other    = `analysis {name: "other" provider: "exec" no_max_value: true} `
		late     = `analysis {name: "late" query: "up" prometheus_url: "http://127.0.0.1:8428" `
	)
	for _, c := range []struct{ name, stored, request, want, notes string }{
		{name: "nothing"},
		{"safeguards", approval + smoke + "max_latency_ms: 100", "step_seconds: 5", approval + smoke + "max_latency_ms: 100 step_seconds: 5",
			`apply: steps with an approval, max_latency, the check "smoke"`},
		{"another check", smoke, other, other + smoke, `apply: the check "smoke"`},
		{"the same check", smoke, `analysis {name: "smoke" provider: "webhook"}`, `analysis {name: "smoke" provider: "webhook"}`, `overrides these stored settings: the check "smoke"`},
		{"whole percents", approval, "steps: [50, 100]", "schedule {basis_points: 5000} schedule {basis_points: 10000}", "overrides these stored settings: steps with an approval"},
		{"to threshold", smoke, `gate: "threshold"`, smoke + `gate: "threshold" max_error_percent: 5 min_requests: 20`, "apply"},
		{"to compare", `gate: "sequential" min_requests: 20`, `gate: "compare"`, "min_requests: 20", "overrides these stored settings: gate"},
		{"auto", "auto: true bake_seconds: 60", "", "standby_seconds: 600 bake_seconds: 60", "apply: rehearse, standby, bake"},
		{"no bake", "auto: true bake_seconds: 60", "rehearse: false", "standby_seconds: 600 rehearse: false", "overrides these stored settings: rehearse, bake"},
		{"stricter limit", `analysis {name: "s" provider: "sequential" config {fields {key: "limit" value {number_value: 9}}}}`, "max_error_percent: 1",
			`analysis {name: "s" provider: "sequential" config {}} max_error_percent: 1`, "using the stricter max_error of 1"},
		{"late backend", "", late + "}", late + "delay_seconds: 60}", ""},
	} {
		got := resolve(limits.ResolveRollout(nil, writtenSettings(t, c.stored)), writtenSettings(t, c.request))
		want := limits.ResolveRollout(nil, writtenSettings(t, c.want))
		want.Overrides = nil
		if !proto.Equal(got.Request, want) {
			t.Errorf("%s: got\n%v\nwant\n%v", c.name, got.Request, want)
		}
		if notes := strings.Join(got.Notes, "\n"); !strings.Contains(notes, c.notes) || (notes == "") != (c.notes == "") {
			t.Errorf("%s: the notes are %q, want %q", c.name, notes, c.notes)
		}
	}
}

func TestZeroOverridesAStoredSetting(t *testing.T) {
	stored := limits.ResolveRollout(nil, writtenSettings(t, "max_error_percent: 3 max_error_fraction: 50 abort_on_deadline: true"))
	got := resolve(stored, writtenSettings(t, "", "max_error_percent", "abort_on_deadline", "reshuffle")).Request
	if got.MaxErrorPercent+got.MaxErrorFraction != 0 || got.AbortOnDeadline || got.Reshuffle {
		t.Errorf("got %v", got)
	}
}

func TestRequestWithoutOverridesKeepsItsMeaning(t *testing.T) {
	req := &donav1.StartRolloutRequest{Steps: []uint32{100}, StepSeconds: 1}
	r, err := new(Controller).Resolve(context.Background(), "web", req)
	want := &donav1.StartRolloutRequest{Steps: []uint32{100}, StepSeconds: 1, Gate: limits.ThresholdGate}
	if got := specOf(r.Request); err != nil || !proto.Equal(got, want) {
		t.Errorf("got %v and %v", got, err)
	}
}

func TestInvalidGateOrOverrides(t *testing.T) {
	for text, want := range map[string]string{
		`gate: "strict"`: "must be compare, sequential or threshold",
		`gate: "threshold" analysis {name: "s" provider: "sequential"}`:                      "cannot be threshold with a check of the sequential provider",
		`gate: "sequential" analysis {name: "built-in comparison" provider: "dona-compare"}`: "cannot be sequential",
	} {
		err := CheckPlan(writtenSettings(t, "steps: 100 step_seconds: 1 "+text))
		if !refusal.Is(err, refusal.Invalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s gives %v", text, err)
		}
	}
	for _, path := range []string{"max_error", "share_limit", "max_error_fraction"} {
		if _, err := new(Controller).Resolve(context.Background(), "web", writtenSettings(t, "", path)); !refusal.Is(err, refusal.Invalid) {
			t.Errorf("overriding %s gives %v", path, err)
		}
	}
}
