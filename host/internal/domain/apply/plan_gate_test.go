package apply

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/internal/comparison"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func withRollout(keys string) string { return "{service: web, rollout: {" + keys + "}}" }

func TestLimitsOfTheCompareGate(t *testing.T) {
	for keys, want := range map[string][2]uint32{
		"":                               {comparison.NoErrorLimit, comparison.NoStepMinimum},
		"max_error: 5, min_requests: 20": {5, 20},
		"max_error: 0, auto: true":       {0, comparison.NoStepMinimum},
		"min_requests: 0":                {comparison.NoErrorLimit, 1},
	} {
		s := newSpec()
		s.service, s.rollout = "web", parseTemplate(t, withRollout("gate: compare, "+keys))
		if r := s.rollout; !comparison.Selected(r) || len(r.Analysis) != 1 || [2]uint32{r.MaxErrorPercent, r.MinRequests} != want {
			t.Errorf("%q gives %v, want the limits %v", keys, r, want)
		}
		text := render(s.codec())
		if !proto.Equal(parseTemplate(t, text), s.rollout) || !strings.Contains(text, "gate: compare") || strings.Contains(text, "max_error") != strings.Contains(keys, "max_error") {
			t.Errorf("%q is exported as\n%s", keys, text)
		}
	}
}

func TestFileWithoutAGate(t *testing.T) {
	var full string
	for i := range limits.AnalysisQueries {
		full += fmt.Sprintf("{name: c%d, provider: exec}, ", i)
	}
	const own = "auto: true, analysis: [{name: error rate, provider: sequential}]"
	for _, c := range []struct{ stored, keys, implied, warning string }{
		{"compare", "auto: true", "gate: compare, ", ""},
		{"compare", "max_error: 5, min_requests: 20", "gate: compare, ", ""},
		{"compare", "auto: true, analysis: [{name: mine, provider: compare}]", "gate: compare, ", ""},
		{"compare", "auto: true, gate: sequential", "", ""},
		{"compare", own, "", "replace the stored compare gate"},
		{"compare", "analysis: [" + full + "]", "", "replace the stored compare gate"},
		{"compare", "analysis: [{name: built-in comparison, provider: exec}]", "", "replace the stored compare gate"},
		{"sequential", "auto: true", "gate: sequential, ", "gate: compare is recommended"},
		{"sequential", "", "gate: threshold, ", "gate: compare is recommended"},
		{"sequential", own, "", ""},
	} {
		docs, err := parse([]*donav1.ServiceFile{{Name: "web.yaml", Content: withRollout(c.keys)}})
		if err != nil {
			t.Fatal(err)
		}
		p := &plan{doc: docs[0], base: &state{template: parseTemplate(t, withRollout("gate: "+c.stored))}, result: &donav1.ServiceChanges{}}
		if got, want := p.resolveGate(), parseTemplate(t, withRollout(c.implied+c.keys)); !proto.Equal(got, want) {
			t.Errorf("%q over %s gives\n%v, want\n%v", c.keys, c.stored, got, want)
		}
		if got := strings.Join(p.result.Warnings, "\n"); !strings.Contains(got, c.warning) || (got == "") != (c.warning == "") {
			t.Errorf("%q over %s warns %q, want %q", c.keys, c.stored, got, c.warning)
		}
	}
}

func TestOmittedRehearsalKeepsItsExclusions(t *testing.T) {
	const stored = "gate: compare, rehearse: true, rehearse_exclude: [/jobs]"
	for keys, want := range map[string]string{
		"gate: compare":                         stored,
		"gate: compare, rehearse_exclude: [/a]": "gate: compare, rehearse: true, rehearse_exclude: [/a]",
		"gate: compare, rehearse: false":        "gate: compare, rehearse: false",
	} {
		docs, err := parse([]*donav1.ServiceFile{{Name: "web.yaml", Content: "{service: web, rollout: {" + keys + "}}"}})
		if err != nil {
			t.Fatal(err)
		}
		template := func(keys string) *donav1.StartRolloutRequest {
			return parseTemplate(t, "{service: web, rollout: {"+keys+"}}")
		}
		p := &plan{doc: docs[0], base: &state{template: template(stored)}, result: &donav1.ServiceChanges{}}
		if got := p.resolveTemplate(); !proto.Equal(got, template(want)) {
			t.Errorf("%q gives %v, want %s", keys, got, want)
		}
	}
}
