package render

import (
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/evidence/releasetests"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Release shows a rollout for dona rollout status and a watch. If its summary leads, the other
// warnings and a short block follow. The caller must then not cut the lines.
func (s Style) Release(r Rollout) []string {
	st := r.Status
	if !s.Leads(st) {
		return s.rolloutSection(r)
	}
	lines := append(s.Summary(st), "")
	if warnings := s.warnings(st, st.GetWarnings()); len(warnings) > 0 {
		lines = slices.Concat(lines, warnings, []string{""})
	}
	return append(lines, s.shortBlock(r)...)
}

// rolloutSection is the short block below a summary that leads, and otherwise the complete block
// with any summary above its last row.
func (s Style) rolloutSection(r Rollout) []string {
	if s.Leads(r.Status) {
		return s.shortBlock(r)
	}
	block := s.Block(r)
	lastRow := len(block) - 1
	for strings.HasPrefix(block[lastRow], "   ") { // it continues a row
		lastRow--
	}
	return slices.Insert(block, lastRow, TaggedSummary(r.Status, "  summary  ", block...)...)
}

// warnings omits those that the summary of st covers.
func (s Style) warnings(st *donav1.RolloutStatus, all []string) (lines []string) {
	for _, warning := range all {
		if !s.Covers(st, warning) {
			lines = append(lines, s.Warn("warning: "+Clean(warning)))
		}
	}
	return lines
}

// shortBlock is Block without the rows that a summary replaces.
func (s Style) shortBlock(r Rollout) []string {
	st := r.Status
	lines := s.trafficRows(r)
	if !Ended(st.GetState()) && begun(st) && st.GetSecondsLeft() == 0 {
		lines = append(lines, "  elapsed  "+dwell(st, r.StepDwell))
	}
	lines = append(lines, s.checkRows(st, unsummarizedChecks(st))...)
	lines = append(lines, canaryRows(st)...)
	if after := st.GetAfterPromotion(); after != nil && !s.Covers(st, after.GetSummary()) {
		lines = append(lines, "  after promotion  "+Clean(after.GetSummary()))
	}
	if notice := attention(st); notice != "" && !s.summarizesAttention(st) {
		lines = append(lines, "  warning  "+s.Warn(notice))
	}
	return append(lines, s.quarantineRows(r)...)
}

// summarizesAttention reports whether the summary already has the text or the command of attention.
func (s Style) summarizesAttention(st *donav1.RolloutStatus) bool {
	if st.GetAwaitingApproval() {
		return Offers(st, donav1.ReleaseSummary_Action_KIND_APPROVE)
	}
	return len(st.GetCanaryFlags()) == 0 && s.Covers(st, st.GetAlarm())
}

// unsummarizedChecks omits the comparison and the rehearsal, whose details are the long reasons, the
// checks that the summary quotes, and the passes of a rollout that has ended.
func unsummarizedChecks(st *donav1.RolloutStatus) []*donav1.AnalysisResult {
	return slices.DeleteFunc(applicableChecks(st), func(a *donav1.AnalysisResult) bool {
		builtIn := a.GetName() == comparegate.CheckName || a.GetName() == rehearse.CheckName
		label := a.GetName()
		if a.GetProvider() == releasetests.Provider {
			label = "Tests"
		}
		settled := Ended(st.GetState()) && a.GetVerdict() == donav1.Verdict_VERDICT_PASS && !a.GetAfterPromotion()
		quoted := slices.ContainsFunc(st.GetSummary().GetEvidence(), func(e *donav1.ReleaseSummary_Evidence) bool { return e.GetLabel() == label })
		return builtIn || quoted || settled
	})
}

// Offers reports whether the summary of a rollout, which may be nil, has an action of a kind.
func Offers(st *donav1.RolloutStatus, kind donav1.ReleaseSummary_Action_Kind) bool {
	return slices.ContainsFunc(st.GetSummary().GetActions(), func(a *donav1.ReleaseSummary_Action) bool { return a.GetKind() == kind })
}

// SummarizedRollout is CurrentRollout, or else the rollout with whose abort or replacement a variant ended.
func SummarizedRollout(v *donav1.VariantStatus) *donav1.RolloutStatus {
	switch outcome, end := v.GetOutcome(), v.GetRollout().GetState(); {
	case outcome == donav1.VariantStatus_OUTCOME_ABORTED && end == donav1.RolloutStatus_STATE_ABORTED,
		outcome == donav1.VariantStatus_OUTCOME_SUPERSEDED && end == donav1.RolloutStatus_STATE_SUPERSEDED:
		return v.GetRollout()
	}
	return CurrentRollout(v)
}

// Attention lists the headlines of the services that need a person or have a finding. It is
// empty except on a terminal. Services whose users are failing come first, and then the higher levels.
func (s Style) Attention(replies []*donav1.ServiceSummary) (lines []string) {
	for _, reply := range slices.SortedStableFunc(slices.Values(replies), byUrgency) {
		st := reply.GetRollout()
		notable := st.GetSummary().GetNeedsAttention() || len(st.GetSummary().GetDetails()) > 0
		if s.Leads(st) && notable {
			lines = append(lines, s.Headline(st)...)
			lines = append(lines, summaryIndent+"Details"+columnGap+s.Bold("dona status "+Clean(st.GetService())), "")
		}
	}
	return lines
}

func byUrgency(a, b *donav1.ServiceSummary) int {
	first, second := a.GetRollout().GetSummary(), b.GetRollout().GetSummary()
	switch {
	case first.GetUsersFailing() == second.GetUsersFailing():
		return int(second.GetLevel() - first.GetLevel())
	case first.GetUsersFailing():
		return -1
	}
	return 1
}
