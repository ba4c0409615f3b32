package apply

import (
	"strings"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestRemovedSafeguardsAreNamed(t *testing.T) {
	const checks = "analysis: [{name: a, provider: exec}, {name: b, provider: exec}]"
	template := func(keys string) *donav1.StartRolloutRequest {
		if keys == "" {
			return nil
		}
		return parseTemplate(t, withRollout(keys))
	}
	for _, c := range []struct{ stored, next, want string }{
		{checks, "auto: true", `the check "a", the check "b"`},
		{checks, "", `the check "a", the check "b"`},
		{checks, "analysis: [{name: b, provider: exec, max: 1}]", `the check "a"`},
		{"rehearse: true, max_latency: 1s", "rehearse: false", "the rehearsal, rollout.max_latency"},
		{"max_error: 2, steps: [{percent: 0, approve: true}, 100]", "auto: true", "the approval at 0%, rollout.max_error"},
		{"steps: [{percent: 5, approve: true}, {percent: 50, approve: true}, 100]", "steps: [{percent: 5, approve: true}, 100]", "the approval at 50%"},
		{"", checks, ""},
		{"auto: true", "", ""},
		{"gate: sequential", "gate: compare", ""},
		{"max_latency: 1s, " + checks, "max_latency: 2s, " + checks, ""},
	} {
		p := &plan{result: &donav1.ServiceChanges{}}
		p.warnAboutRemovals(template(c.stored), template(c.next))
		if _, got, _ := strings.Cut(strings.Join(p.result.Warnings, "\n"), " removes "); got != c.want {
			t.Errorf("%q over %q removes %q, want %q", c.next, c.stored, got, c.want)
		}
	}
}
