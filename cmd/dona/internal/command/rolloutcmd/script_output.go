package rolloutcmd

import (
	"encoding/hex"
	"fmt"
	"regexp"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/checkoutput"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// failedScripts returns the scripts of a rollout that ran and did not pass, without their evidence.
func failedScripts(st *donav1.RolloutStatus) (failed []render.FailedScript) {
	for _, check := range st.GetAnalysis() {
		ran := check.GetProvider() == checkoutput.Provider && len(check.GetEvidenceDigest()) > 0
		if ran && check.GetVerdict() != donav1.Verdict_VERDICT_PASS {
			failed = append(failed, render.FailedScript{Rollout: st, Check: check})
		}
	}
	return failed
}

func fetchEvidence(c *cliapp.Conn, f *render.FailedScript) error {
	request := &donav1.GetEvidenceRequest{Service: f.Rollout.GetService(), Sha256: hex.EncodeToString(f.Check.GetEvidenceDigest())}
	reply, err := cliapp.Call(c, "output of "+f.Check.GetName(), donav1.NewInsightsClient(c.GRPC).GetEvidence, request)
	f.Evidence = reply.GetData()
	return err
}

// reportScripts formats the failed scripts of a rollout. Unavailable output is only a warning.
func reportScripts(a *cliapp.App, c *cliapp.Conn, st *donav1.RolloutStatus, format func(render.FailedScript) []string) (lines []string) {
	for _, f := range failedScripts(st) {
		if err := fetchEvidence(c, &f); err != nil {
			a.Warnf("%s", render.Clean(err.Error()))
		}
		lines = append(lines, format(f)...)
	}
	return lines
}

// showScripts writes the output of failed scripts to stderr: when the rollout fails, and once for
// a script that keeps it waiting. st may be nil.
func (w *watcher) showScripts(c *cliapp.Conn, st *donav1.RolloutStatus) {
	if w.JSON || st.GetState() == donav1.RolloutStatus_STATE_PROMOTED {
		return
	}
	for _, f := range failedScripts(st) {
		key := fmt.Sprintln(st.GetId(), f.Check.GetName(), f.Check.GetVerdict())
		if !holdsRollout(f.Check) || w.shownScripts[key] {
			continue
		}
		if w.shownScripts == nil {
			w.shownScripts = map[string]bool{}
		}
		w.shownScripts[key] = true
		_ = fetchEvidence(c, &f) // the result does not depend on it, and the report shows the error
		if lines := f.Lines(); len(lines) > 0 {
			w.Screen.Keep()
			fmt.Fprintln(w.Stderr, strings.Join(lines, "\n")+"\n")
		}
	}
}

// failureDetail matches a script that was stopped or failed. Exit code 3 means that it has no data yet.
var failureDetail = regexp.MustCompile(`\bexit code (?:[124-9]|\d\d)|timeout: command |: signal: `)

// holdsRollout reports whether a failure of the script has ended or delays the rollout.
func holdsRollout(check *donav1.AnalysisResult) bool {
	failed := check.GetVerdict() == donav1.Verdict_VERDICT_BREACH || failureDetail.MatchString(check.GetDetail())
	return failed && !check.GetAdvisory()
}
