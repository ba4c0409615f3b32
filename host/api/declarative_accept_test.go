package api_test

import (
	"fmt"
	"strings"
	"testing"
)

func acceptFile(entries string) string { return "service: web\nrollout:\n  accept: " + entries + "\n" }

func TestAcceptListKeepsTheOtherSettings(t *testing.T) {
	t.Parallel()
	g := newGitops(t)
	g.expectProblems(serviceFile(acceptFile("[]")), "no rollout settings yet")
	g.apply("{service: web, rollout: {auto: true, gate: threshold, steps: [{percent: 100, approve: true}]}}")
	before := g.export()
	warnings := g.apply(acceptFile("[not-found: GET  /old, 'denied: /admin/**', 'not-found:GET /old']")).Warnings
	if len(warnings) != 1 || !strings.Contains(warnings[0], "no effect without the compare gate") {
		t.Errorf("the warnings are %q", warnings)
	}
	g.expectUnchanged(acceptFile("['denied:/admin/**', 'not-found:GET /old']"))
	g.expectUnchanged(g.export(), withPrune)
	g.apply(acceptFile(""))
	if after := g.export(); after != before {
		t.Errorf("got\n%s\nwant\n%s", after, before)
	}
}

func TestAcceptListEntries(t *testing.T) {
	t.Parallel()
	g := newGitops(t)
	g.apply("{service: web, rollout: {}}")
	g.apply(acceptFile(`["asset:/", "denied:POST /#1a2b3c4d", "failure:GET /?#1a2b3c4d", "slow:/shop.v1.OrderHistory/List", "not-found:/a/*/*.js", "empty:/caf%C3%A9/"]`))
	g.expectUnchanged(g.export())
	for entry, problem := range map[string]string{
		"/old":                          "one of the symptoms",
		"migration":                     "one of the symptoms",
		"not-found":                     "a route or a prefix",
		"not-found:/**":                 "a route or a prefix",
		"not-found:get /old":            "a route or a prefix",
		"not-found:https://a.test/old":  "a route or a prefix",
		"not-found:/a/**/b":             "only as the last segment",
		"not-found:/old*":               "end a prefix with /**",
		"not-found:/?page=old":          "must not have a query",
		"not-found:/blog/2024/café":     "/blog/*/caf%C3%A9",
		"not-found:GET /users/:id/edit": "/users/*/edit",
	} {
		g.expectProblems(serviceFile(acceptFile(fmt.Sprintf("[%q]", entry))), problem)
	}
}
