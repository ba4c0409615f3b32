package rolloutcmd

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/evidence/releasetests"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// failedChecks returns the checks of a rollout that have evidence and did not pass, without that
// evidence. The breaches that decide come first.
func failedChecks(st *donav1.RolloutStatus) []render.FailedCheck {
	var deciding, others []render.FailedCheck
	for _, check := range st.GetAnalysis() {
		f := render.FailedCheck{Rollout: st, Check: check}
		switch {
		case len(check.GetEvidenceDigest()) == 0, check.GetVerdict() == donav1.Verdict_VERDICT_PASS:
		case breached(check) && !check.GetAdvisory():
			deciding = append(deciding, f)
		case breached(check), !isGate(check): // a gate is MISSING while it gathers requests
			others = append(others, f)
		}
	}
	return append(deciding, others...)
}

func breached(check *donav1.AnalysisResult) bool {
	return check.GetVerdict() == donav1.Verdict_VERDICT_BREACH
}

func isGate(check *donav1.AnalysisResult) bool {
	return hasOwnReport(check) || check.GetProvider() == "sequential"
}

// hasOwnReport reports whether the summary and the report already present a check's JSON.
func hasOwnReport(check *donav1.AnalysisResult) bool {
	return check.GetName() == comparegate.CheckName || check.GetName() == rehearse.CheckName || check.GetProvider() == releasetests.Provider
}

func fetchEvidence(c *cliapp.Conn, f *render.FailedCheck) error {
	request := &donav1.GetEvidenceRequest{Service: f.Rollout.GetService(), Sha256: hex.EncodeToString(f.Check.GetEvidenceDigest())}
	reply, err := cliapp.Call(c, "output of "+f.Check.GetName(), donav1.NewInsightsClient(c.GRPC).GetEvidence, request)
	if !hasOwnReport(f.Check) || !json.Valid(reply.GetData()) { // a plugin can replace a built-in check
		f.Evidence = reply.GetData()
	}
	return err
}

// failedWithEvidence returns the failed checks of a report. Unavailable evidence is at most a
// warning: that of a check without a result may have been replaced by its next measurement.
func failedWithEvidence(a *cliapp.App, c *cliapp.Conn, st *donav1.RolloutStatus) []render.FailedCheck {
	failed := failedChecks(st)
	for i, f := range failed {
		expected := f.IsScript() || breached(f.Check) && !isGate(f.Check)
		if err := fetchEvidence(c, &failed[i]); err != nil && expected {
			a.Warnf("%s", render.Clean(err.Error()))
		}
	}
	return failed
}

// reportJSON returns a rollout as JSON, with the field failed_checks if any of them has evidence.
func reportJSON(d *donav1.RolloutDetail, failed []render.FailedCheck) (json.RawMessage, error) {
	type entry struct {
		Check    string   `json:"check"`
		Evidence []string `json:"evidence"`
	}
	var entries []entry
	for _, f := range failed {
		if text := f.Text(); len(text) > 0 {
			entries = append(entries, entry{f.Check.GetName(), text})
		}
	}
	detail, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(d)
	if err != nil || len(entries) == 0 {
		return detail, err
	}
	added, err := json.Marshal(entries)
	// Appending keeps the order of the other fields.
	return fmt.Appendf(nil, `%s,"failed_checks":%s}`, detail[:bytes.LastIndexByte(detail, '}')], added), err
}

// showEvidence writes the evidence of failed checks to stderr: when the rollout fails, and once for
// a script that keeps it waiting. st may be nil.
func (w *watcher) showEvidence(c *cliapp.Conn, st *donav1.RolloutStatus) {
	if w.JSON || st.GetState() == donav1.RolloutStatus_STATE_PROMOTED {
		return
	}
	for _, f := range failedChecks(st) {
		key := fmt.Sprintln(st.GetId(), f.Check.GetName(), f.Check.GetVerdict())
		if !holdsRollout(f) || w.shownChecks[key] {
			continue
		}
		if w.shownChecks == nil {
			w.shownChecks = map[string]bool{}
		}
		w.shownChecks[key] = true
		_ = fetchEvidence(c, &f) // the result does not depend on it, and the report shows the error
		if lines := f.Lines(); len(lines) > 0 {
			w.Screen.Keep()
			fmt.Fprintln(w.Stderr, strings.Join(lines, "\n")+"\n")
		}
	}
}

// failureDetail matches a script that was stopped or failed. Exit code 3 means that it has no data yet.
var failureDetail = regexp.MustCompile(`\bexit code (?:[124-9]|\d\d)|timeout: command |: signal: `)

// holdsRollout reports whether a failure of the check has ended or delays the rollout.
func holdsRollout(f render.FailedCheck) bool {
	failed := breached(f.Check) || f.IsScript() && failureDetail.MatchString(f.Check.GetDetail())
	return failed && !f.Check.GetAdvisory()
}
