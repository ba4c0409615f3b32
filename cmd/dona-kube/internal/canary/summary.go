package canary

import (
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/text/line"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// This file adds the host's summary of a release to messages. To fit maxTextBytes, a message loses
// evidence and the ends of warnings, but never part of a command or of the reason for a verdict or a
// wait. It can therefore be larger, which the API server accepts.

const (
	levelNotice  = donav1.ReleaseSummary_LEVEL_NOTICE
	levelWarning = donav1.ReleaseSummary_LEVEL_WARNING
	levelFailed  = donav1.ReleaseSummary_LEVEL_FAILED

	maxHeadlineBytes = 256
)

// A budget is what remains of a message's maxTextBytes.
type budget int

// budgetBeside returns the budget of a message that has the given parts in any case.
func budgetBeside(parts ...string) *budget {
	return new(budget(maxTextBytes - len(sentences(parts...))))
}

// take returns the parts that still fit. It never shortens one.
func (b *budget) take(parts ...string) (kept []string) {
	for _, part := range parts {
		if size := budget(len("; ") + len(part)); part != "" && size <= *b {
			*b -= size
			kept = append(kept, part)
		}
	}
	return kept
}

// headlineOf is empty without a summary.
func headlineOf(s *donav1.ReleaseSummary) string { return line.Of(s.GetHeadline(), maxHeadlineBytes) }

func evidenceOf(s *donav1.ReleaseSummary) (lines []string) {
	for _, e := range s.GetEvidence() {
		lines = append(lines, line.Of(e.Label+": "+sentences(withKubernetesSettings(e.Text), e.OldText), maxTextBytes))
	}
	return lines
}

// paragraph joins the parts that are not empty with periods. Only the last may end in a command.
func paragraph(parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), ". ")
}

// withEvidence returns the headline, and as much of the evidence as fits beside the rest of a message.
func withEvidence(s *donav1.ReleaseSummary, rest ...string) string {
	headline := headlineOf(s)
	evidence := budgetBeside(append(rest, headline)...).take(evidenceOf(s)...)
	return paragraph(append([]string{headline}, evidence...)...)
}

// extend adds a clause to a text. A command stays at the end, where scripts look for it.
func extend(text, clause string) string {
	if hasCommand(text) {
		return sentences(clause, text)
	}
	return sentences(text, clause)
}

// summaryOfCurrent returns nil if a rollout's summary is about an earlier version.
func (w workload) summaryOfCurrent(r *donav1.RolloutStatus) *donav1.ReleaseSummary {
	if r.GetSummary().GetVariant() != w.replicaSets[0].variant() {
		return nil
	}
	return r.GetSummary()
}

// summarize adds the summary and optional advice to a message about the current version. It leaves
// the message whole.
func (w workload) summarize(r *donav1.RolloutStatus, message, advice string) string {
	if strings.Contains(message, " rollout undo ") {
		advice = ""
	}
	lead := withEvidence(w.summaryOfCurrent(r), message, advice)
	switch {
	case r.GetSummary() == nil:
		return message
	case advice != "" && hasCommand(message):
		return sentences(lead, advice, message)
	}
	return paragraph(lead, sentences(message, advice))
}

// actionOf returns the summary's action of a kind, or nil.
func actionOf(s *donav1.ReleaseSummary, kind donav1.ReleaseSummary_Action_Kind) *donav1.ReleaseSummary_Action {
	for _, action := range s.GetActions() {
		if action.Kind == kind {
			return action
		}
	}
	return nil
}

// wayBack returns the variant to which a summary advises going back, or "".
func wayBack(r *donav1.RolloutStatus) string {
	s := r.GetSummary()
	switch goBack := actionOf(s, donav1.ReleaseSummary_Action_KIND_GO_BACK); {
	case s.GetLevel() < levelWarning:
		return ""
	case goBack != nil:
		return goBack.Variant
	case actionOf(s, donav1.ReleaseSummary_Action_KIND_ABORT) != nil:
		return r.StableVariant
	}
	return s.StoppedPredecessor
}

// revertAdvice avoids "run: ", after which scripts expect the command that continues a release.
func (w workload) revertAdvice(stable replicaSet) string {
	return "to revert the Deployment, use: " + w.undoCommand(stable)
}
