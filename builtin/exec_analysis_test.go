package builtin_test

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/analysis"
	"github.com/dodona-project/dodona/plugins/external"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

func TestAnalysisCommands(t *testing.T) {
	dir := commandDir(t)
	h := startHostWith(t, plugins.Options{Catalog: dir})
	await(t, h, plugins.KindAnalysis, "exec")
	var compared *donav1.Comparison
	var rehearsed *pluginv1.Rehearsal
	evaluate := func(ctx context.Context, bounded bool) string {
		m, err := analysis.New(h).Evaluate(ctx, "exec", &pluginv1.EvaluateRequest{
			Query:           &donav1.AnalysisQuery{Name: "c", MaxValue: 1, NoMaxValue: !bounded, TimeoutMs: 1_800_000},
			CanaryAddresses: []string{"127.0.0.1:1", "[::1]:2"}, StableAddresses: []string{"127.0.0.1:3"},
			StepStartedAt: timestamppb.New(time.Unix(1000, 0)), StepDuration: durationpb.New(time.Minute), Comparison: compared, Rehearsal: rehearsed,
		})
		return fmt.Sprintln(m.Verdict, m.Detail, err)
	}
	const traceback = `echo 'Traceback (most recent call last):' >&2; echo 'URLError: refused' >&2; exit 1`
	loopback4 := []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	for _, c := range []struct {
		script   string
		bounded  bool
		networks []netip.Prefix
		want     string
	}{
		{traceback, true, nil, "MISSING exit code 1: URLError: refused"},
		{"echo connecting; " + traceback, true, nil, "MISSING exit code 1: URLError: refused"},
		{"echo 7; " + traceback, true, nil, "BREACH"},
		{"echo HTTP CRITICAL; echo deprecated >&2; exit 2", true, nil, "BREACH"},
		{traceback, false, nil, "BREACH exit code 1: URLError: refused"},
		{`echo "$1,$DONA_CHECK_CANARY_ADDRESSES,$DONA_CHECK_FROM,$DONA_CHECK_STEP_SECONDS"`, false, nil, "PASS exit code 0: 127.0.0.1:3,127.0.0.1:1 [::1]:2,1000,60"},
		{"true", false, loopback4, "MISSING endpoint [::1]:2 is outside the networks"},
	} {
		installScript(t, dir, c.script, external.Command{Name: "c", Args: []string{"{{ stable_address }}"}, Networks: c.networks})
		if got := evaluate(t.Context(), c.bounded); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.script, got, c.want)
		}
	}

	const loop = `for a in $DONA_CHECK_CANARY_ADDRESSES; do exit 2; done`
	for script, want := range map[string]string{loop: "MISSING endpoint [::1]:2 is outside", `env | grep ADDRESS || echo withheld`: "PASS exit code 0: withheld"} {
		installScript(t, dir, script, external.Command{Name: "c", Networks: loopback4})
		if got := evaluate(t.Context(), false); !strings.Contains(got, want) {
			t.Errorf("%s with endpoints outside its networks: got %q, want %q", script, got, want)
		}
	}
	past := timestamppb.New(time.Unix(1030, 0))
	for _, c := range []struct {
		script string
		until  *timestamppb.Timestamp
		want   string
	}{
		{loop, nil, "MISSING no endpoint"},
		{loop + "; echo $DONA_CHECK_TO", past, "MISSING command c tests running endpoints"},
		{"date", past, "MISSING command c would read current data"},
		{"echo $DONA_CHECK_TO", past, "PASS exit code 0: 1030"},
	} {
		installScript(t, dir, c.script, external.Command{Name: "c"})
		m, err := analysis.New(h).Evaluate(t.Context(), "exec", &pluginv1.EvaluateRequest{Query: &donav1.AnalysisQuery{Name: "c", NoMaxValue: true, TimeoutMs: 60_000}, ReplayUntil: c.until})
		if got := fmt.Sprintln(m.Verdict, m.Detail, err); !strings.Contains(got, c.want) {
			t.Errorf("%s without addresses: got %q, want %q", c.script, got, c.want)
		}
	}

	installScript(t, dir, `[ "${DONA_CHECK_COMPARISON_FILE+set}" ] && grep -o '"requests":15' "$DONA_CHECK_COMPARISON_FILE" || echo absent`, external.Command{Name: "c"})
	for want, c := range map[string]*donav1.Comparison{"absent": nil, `"requests":15`: {All: &donav1.ComparedTraffic{Canary: &donav1.Cohort{Requests: 15}}}} {
		compared = c
		if got := evaluate(t.Context(), false); !strings.Contains(got, "PASS exit code 0: "+want) {
			t.Errorf("a script that reads the comparison gives %s, want %s", got, want)
		}
	}

	installScript(t, dir, `[ "${DONA_CHECK_REHEARSAL_FILE+set}" ] && grep -o '"url":"[^"]*"' "$DONA_CHECK_REHEARSAL_FILE" || echo absent`, external.Command{Name: "c"})
	for want, r := range map[string]*pluginv1.Rehearsal{"absent": nil, `"url":"https://example.com/$(id)"`: {Pages: []*donav1.Page{{Url: "https://example.com/$(id)"}}}} {
		rehearsed = r
		if got := evaluate(t.Context(), false); !strings.Contains(got, "PASS exit code 0: "+want) {
			t.Errorf("a script that reads the pages gives %s, want %s", got, want)
		}
	}

	// A cancelled script can clean up, and the exit code of its trap is not a pass.
	marks := t.TempDir()
	awaitMark := func(name string) {
		for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
			if _, err := os.Stat(filepath.Join(marks, name)); err == nil {
				return
			}
		}
		t.Errorf("the script has not %s", name)
	}
	installScript(t, dir, `trap 'sleep 0.3; : >"$1/cleaned"; exit 0' TERM; : >"$1/started"; while :; do sleep 1; done`, external.Command{Name: "c", Args: []string{marks}})
	ctx, cancel := context.WithCancel(t.Context())
	go func() { awaitMark("started"); cancel() }()
	if got := evaluate(ctx, false); strings.Contains(got, "PASS") {
		t.Errorf("a cancelled script gives %s", got)
	}
	awaitMark("cleaned")
}

func TestNodeScript(t *testing.T) {
	if _, err := exec.LookPath("node"); err != nil {
		t.Skip("missing tool: node")
	}
	dir, file := commandDir(t), filepath.Join(t.TempDir(), "smoke.js")
	h := startHostWith(t, plugins.Options{Catalog: dir})
	await(t, h, plugins.KindAnalysis, "exec")
	for source, want := range map[string]string{`console.log("ok")`: "PASS exit code 0: ok", `throw new Error("no cart")`: "BREACH exit code 1: Error: no cart"} {
		if err := os.WriteFile(file, []byte("#!/usr/bin/env node\n"+source), 0o700); err != nil {
			t.Fatal(err)
		}
		if _, err := dir.InstallCommand(t.Context(), file, external.Command{Name: "c"}); err != nil {
			t.Fatal(err)
		}
		m, err := analysis.New(h).Evaluate(t.Context(), "exec", &pluginv1.EvaluateRequest{Query: &donav1.AnalysisQuery{Name: "c", NoMaxValue: true, TimeoutMs: 60_000}})
		if got := fmt.Sprintln(m.Verdict, m.Detail, err); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", source, got, want)
		}
	}
}

func TestScriptKnowsThatThePromotionIsOver(t *testing.T) {
	dir := commandDir(t)
	h := startHostWith(t, plugins.Options{Catalog: dir})
	await(t, h, plugins.KindAnalysis, "exec")
	installScript(t, dir, `echo "${DONA_CHECK_AFTER_PROMOTION-unset}"`, external.Command{Name: "c"})
	for after, want := range map[bool]string{false: "exit code 0: unset", true: "exit code 0: true"} {
		req := &pluginv1.EvaluateRequest{Query: &donav1.AnalysisQuery{Name: "c", NoMaxValue: true, TimeoutMs: 60_000}, AfterPromotion: after}
		if m, err := analysis.New(h).Evaluate(t.Context(), "exec", req); err != nil || m.Detail != want {
			t.Errorf("got %q, %v; want %q", m.Detail, err, want)
		}
	}
}
