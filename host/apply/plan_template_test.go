package apply

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func withRollout(keys string) string { return "{service: web, rollout: {" + keys + "}}" }

func exported(template *donav1.StartRolloutRequest) string { return render(templateCodec(template)) }

// applyTo plans a rollout section for a service with a stored template.
func applyTo(t *testing.T, stored *donav1.StartRolloutRequest, keys string, prune bool) *plan {
	t.Helper()
	docs, err := parse([]*donav1.ServiceFile{{Name: "web.yaml", Content: withRollout(keys)}})
	if err != nil {
		t.Fatal(err)
	}
	p := &plan{run: &run{Applier: &Applier{}}, doc: docs[0], base: &state{template: stored}, prune: prune}
	p.resolveTemplate(&spec{rollout: stored})
	return p
}

func TestLimitsOfEachGate(t *testing.T) {
	for _, c := range []struct {
		keys, gate            string
		maxError, minRequests uint32
	}{
		{"", "compare", comparegate.NoErrorLimit, comparegate.NoStepMinimum},
		{"auto: true", "compare", comparegate.NoErrorLimit, comparegate.NoStepMinimum},
		{"max_error: 5, min_requests: 20", "compare", 5, 20},
		{"max_error: 0", "compare", 0, comparegate.NoStepMinimum},
		{"min_requests: 0", "compare", comparegate.NoErrorLimit, 1},
		{"gate: threshold", "threshold", 5, 20},
		{"gate: threshold, max_error: 0, min_requests: 0", "threshold", 0, 0},
		{"gate: sequential", "sequential", 5, 20},
		{"analysis: [{name: own, provider: sequential}]", "sequential", 5, 20},
	} {
		r := parseTemplate(t, withRollout(c.keys))
		if r.Gate != c.gate || r.MaxErrorPercent != c.maxError || r.MinRequests != c.minRequests {
			t.Errorf("%q gives %v", c.keys, r)
		}
		if got := limits.GateOfChecks(r); got != c.gate {
			t.Errorf("a host that reads only the checks takes %q for %s", c.keys, got)
		}
		text := exported(r)
		for _, key := range []string{"gate", "max_error", "min_requests", "step", "reshuffle"} {
			if strings.Contains(text, key) != strings.Contains(c.keys, key) {
				t.Errorf("%q is exported as\n%s", c.keys, text)
			}
		}
	}
}

func TestOmittedRolloutKeysAreKept(t *testing.T) {
	const safeguards = "auto: true, steps: [{percent: 0, approve: true}, 100], max_latency: 100ms, rehearse_exclude: [/jobs], analysis: [{name: a, provider: exec}]"
	for _, c := range []struct {
		stored, keys, want string
		prune              bool
	}{
		{stored: safeguards, keys: "rehearse: true, explore: links", want: safeguards + ", rehearse: true, explore: links"},
		{stored: safeguards, keys: "accept: ['slow:/a']", want: safeguards + ", accept: ['slow:/a']"},
		{stored: safeguards, keys: "step: 1m", want: "step: 1m", prune: true},
		{stored: safeguards, keys: "auto: false, steps: [100], rehearse_exclude: [], analysis: []", want: "steps: [100], max_latency: 100ms"},
		{stored: "auto: true, accept: ['slow:/a'], analysis: [{name: a, provider: exec}]", keys: "accept: , analysis: ", want: "auto: true"},
		{stored: "gate: threshold", keys: "auto: true", want: "gate: threshold, auto: true"},
		{stored: "gate: sequential", keys: "gate: compare", want: "gate: compare"},
		{stored: "gate: threshold, max_error: 5", keys: "gate: compare", want: "gate: compare, max_error: 5"},
		{stored: "max_error: 0.5", keys: "max_error: 1", want: "max_error: 1"},
		{stored: "gate: threshold, auto: true", keys: "auto: true, bake: 1h", want: "auto: true, bake: 1h"},
		{stored: "gate: threshold", keys: "analysis: [{name: a, provider: sequential}]", want: "analysis: [{name: a, provider: sequential}]"},
	} {
		p := applyTo(t, parseTemplate(t, withRollout(c.stored)), c.keys, c.prune)
		if got, want := exported(p.rollout), exported(parseTemplate(t, withRollout(c.want))); got != want || len(p.doc.problems) > 0 {
			t.Errorf("%q over %q gives %v and\n%swant\n%s", c.keys, c.stored, p.doc.problems, got, want)
		}
	}
}

func TestKeptKeysAreListedAndValidated(t *testing.T) {
	stored := parseTemplate(t, withRollout("auto: true, bake: 1h, max_latency: 1s"))
	if got := strings.Join(applyTo(t, stored, "max_latency: 2s", false).kept, " "); got != "rollout.auto rollout.rehearse rollout.bake" {
		t.Errorf("kept %q", got)
	}
	problems := applyTo(t, stored, "gate: threshold", false).doc.problems
	if len(problems) != 1 || !strings.Contains(problems[0].Message, "bake") {
		t.Errorf("a gate that the stored bake cannot use gives %v", problems)
	}
}

func TestOldDefaultsEndWithTheNextApply(t *testing.T) {
	for _, c := range []struct{ old, keys, want string }{
		{"gate: threshold, max_latency: 1s", "", "max_latency: 1s"},
		{"gate: sequential, auto: true", "auto: true", "auto: true"},
		{"gate: threshold, max_error: 1, min_requests: 50, reshuffle: false", "", "max_error: 1, min_requests: 50, reshuffle: false"},
		{"gate: threshold", "max_error: 5", "max_error: 5"},
		// These were not the defaults of such a template.
		{"gate: threshold, auto: true", "", "gate: threshold, auto: true"},
		{"gate: sequential", "", "gate: sequential"},
		{"max_error: 5, min_requests: 20", "step: 1m", "max_error: 5, min_requests: 20, step: 1m"},
	} {
		old := parseTemplate(t, withRollout(c.old))
		old.Overrides = nil
		if got, want := exported(applyTo(t, old, c.keys, false).rollout), exported(parseTemplate(t, withRollout(c.want))); got != want {
			t.Errorf("%q over %q gives\n%swant\n%s", c.keys, c.old, got, want)
		}
	}
}

func TestOldTemplateHasNotDriftedFromItsFile(t *testing.T) {
	for _, keys := range []string{"auto: true, gate: compare, steps: [5, 25, 50, 100], reshuffle: true", "gate: threshold, max_error: 5"} {
		old := parseTemplate(t, withRollout(keys))
		old.Overrides = nil
		if got := applyTo(t, old, keys, false).rollout; !proto.Equal(got, old) {
			t.Errorf("%q gives %v", keys, got)
		}
	}
}

func TestLateBackendGetsADelay(t *testing.T) {
	for check, want := range map[string]uint32{
		"prometheus_url: 'http://127.0.0.1:8428'":                  60,
		"prometheus_url: 'http://127.0.0.1:8428', delay: 0s":       0,
		"prometheus_url: 'http://127.0.0.1:8428', delay: 2m":       120,
		"prometheus_url: 'http://127.0.0.1:8428', when: each-step": 0,
		"prometheus_url: 'http://127.0.0.1:9090'":                  0,
	} {
		s := newSpec()
		s.service, s.rollout = "web", parseTemplate(t, withRollout("analysis: [{name: a, query: up, max: 1, "+check+"}]"))
		for _, r := range []*donav1.StartRolloutRequest{s.rollout, parseTemplate(t, render(s.codec()))} {
			if got := r.Analysis[0].DelaySeconds; got != want {
				t.Errorf("%s has a delay of %d s, want %d", check, got, want)
			}
		}
	}
}
