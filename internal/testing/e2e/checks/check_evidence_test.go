//go:build linux

package checks

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

func TestAFailedPluginShowsItsEvidenceFirst(t *testing.T) {
	s := newJourneySite(newSandbox(t))
	s.fail("v2", "add a group")
	s.release("v2", "{name: works, provider: journey, query: pass}, {name: look, provider: journey, query: picture, advisory: true, when: before-traffic}, "+
		"{name: admin, provider: journey, when: each-step}")
	const evidence = "  | TimeoutError: no button\n  | ```\n  | </textarea><em>Save</em>\n  | password ***\n"
	s.MustPrint(1, "Evidence of admin:\n"+evidence, "dona rollout watch web")
	for _, format := range []string{"", "--markdown"} {
		report := s.Sh("dona rollout report web %s", format)
		before, after, found := strings.Cut(report, evidence)
		isFirst := found && !strings.Contains(before, "Result") && strings.Contains(after, "10 bytes of binary data (image/png)")
		if !isFirst || strings.Contains(report, `"passed"`) {
			t.Errorf("the report does not begin with the breach's evidence:\n%s", report)
		}
	}
	var report struct {
		FailedChecks []struct {
			Check    string
			Evidence []string
		} `json:"failed_checks"`
	}
	s.Must(json.Unmarshal([]byte(s.Sh("dona rollout report web --json")), &report))
	if got := fmt.Sprint(report.FailedChecks); !strings.HasPrefix(got, "[{admin [TimeoutError: no button ``` </textarea><em>Save</em> password ***]} {look ") {
		t.Errorf("the failed checks are %s", got)
	}
	// A workload may watch its variant, but not read evidence.
	if out := s.Sh("dona --identity id-web rollout watch web --variant v2 2>&1 || true"); !strings.Contains(out, "failed tests") || strings.Contains(out, "TimeoutError") {
		t.Errorf("a workload's watch prints:\n%s", out)
	}
}
