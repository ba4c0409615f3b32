package builtin_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/analysis"
	"github.com/dodona-project/dodona/plugins/external"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

func TestScriptInputAndOutput(t *testing.T) {
	dir := commandDir(t)
	h := startHostWith(t, plugins.Options{Catalog: dir})
	await(t, h, plugins.KindAnalysis, "exec")
	const showSite = `echo "[$DONA_CHECK_SITE_SCHEME $DONA_CHECK_SITE_HOST]"; head -3 "$DONA_CHECK_HEADERS_FILE"`
	for _, c := range []struct{ script, site, result, end string }{
		{showSite, "https://a.test:8443", "PASS exit code 0: [https a.test:8443]", "\nHost: a.test:8443\nX-Forwarded-Host: a.test:8443\nX-Forwarded-Proto: https\n"},
		{showSite, "", "PASS", "[ ]\n"},
		{showSite, "https://a;b", "PASS", "[ ]\n"},
		{"echo running; seq 100000; echo failed; exit 1", "", "BREACH exit code 1: running", "100000\nfailed\n"},
		{"echo crossed; exit 99", "", "MISSING exit code 99: crossed; this code repeats the check", "crossed\n"},
		{"echo saving; printf partial; kill -9 $$", "", "MISSING", "saving\n"},
		{"trap '' TERM; echo saving; sleep 600", "", "MISSING timeout", "saving\n"},
	} {
		installScript(t, dir, c.script, external.Command{Name: "c"})
		var result, evidence string
		var matches bool
		for timeout := uint32(500); timeout <= 32_000 && !matches; timeout *= 4 { // a loaded machine starts the script late
			query := &donav1.AnalysisQuery{Name: "c", NoMaxValue: true, TimeoutMs: timeout}
			m, err := analysis.New(h).Evaluate(t.Context(), "exec", &pluginv1.EvaluateRequest{Query: query, Site: c.site})
			result, evidence = fmt.Sprintln(m.Verdict, m.Detail, err), string(m.Evidence)
			matches = strings.Contains(result, c.result) && strings.HasSuffix(evidence, c.end)
		}
		if !matches {
			t.Errorf("%s: got %q with the output %q, want %q with %q", c.script, result, evidence[max(0, len(evidence)-200):], c.result, c.end)
		}
	}
}
