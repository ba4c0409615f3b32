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
		{"rehearse: true, rehearse_paths: [/a], max_latency: 1s", "rehearse: true", "rehearse_paths, max_latency"},
		{"gate: compare, max_error: 2, steps: [{percent: 0, approve: true}, 100]", "gate: compare", "the approval, max_error"},
		{"", checks, ""},
		{"auto: true", "auto: true, gate: compare", ""},
		{"max_latency: 1s, " + checks, "max_latency: 2s, " + checks, ""},
	} {
		p := &plan{result: &donav1.ServiceChanges{}}
		p.warnAboutRemovals(template(c.stored), template(c.next))
		if _, got, _ := strings.Cut(strings.Join(p.result.Warnings, "\n"), " removes "); got != c.want {
			t.Errorf("%q over %q removes %q, want %q", c.next, c.stored, got, c.want)
		}
	}
}

func TestExcludedPatternIsOnlyAWarning(t *testing.T) {
	for path, warns := range map[string]bool{
		"/user/:id/ping": true, "/user/{id}": true, "/user/<int:id>/": true, "/user/[id]": true,
		"/user": false, "/wiki/Special:Random": false,
	} {
		content := withRollout(`rehearse: true, rehearse_exclude: ["` + path + `"]`)
		reply, err := Validate(&donav1.ApplyRequest{Files: []*donav1.ServiceFile{{Name: "web.yaml", Content: content}}})
		if err != nil || len(reply.Problems) > 0 {
			t.Fatalf("%s: %v, %v", path, reply, err)
		}
		if got := strings.Join(reply.Services[0].Warnings, "\n"); strings.Contains(got, `exclude "/user" instead`) != warns {
			t.Errorf("%s warns %q", path, got)
		}
	}
}
