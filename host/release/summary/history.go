package summary

import (
	"cmp"
	"slices"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// This file describes a release as a part of its service's history, which later events do not change.

// Outcome returns the headline of how a release has ended. It is empty while the release is in progress.
func Outcome(in Input) string {
	if in.live() {
		return ""
	}
	in.Past = true
	ending := cmp.Or(in.withdrawal(), in.progress())
	return fit(&donav1.ReleaseSummary{Headline: ending.headline}, nil).Headline
}

// ForReport is Of for the report on one release. A rollback or an abort keeps the headline, and the
// trouble that another version has had since follows it.
func ForReport(in Input) *donav1.ReleaseSummary {
	own, ending := in.findings(), in.withdrawal()
	lead := own[0]
	if ending != nil && lead.variant != ending.variant {
		ending.level = max(ending.level, lead.level)
		ending.now = slices.Concat([]string{"Now, " + lead.headline}, lead.now)
		ending.actions = slices.Concat(lead.actions, ending.actions)
		lead = ending
	}
	return in.render(lead, own, cmp.Or(in.predecessorFindings()...))
}

// unfinishedRollback describes a release that was replaced while its rollback waited for the old version.
func (in *Input) unfinishedRollback() *finding {
	return &finding{
		level: notice, variant: in.canary(), headline: "the rollback of " + in.canary() + " was not completed",
		evidence: []*evidence{{Label: "Rollback", Text: in.Rollout.CancelledRollback}, {Label: "Ended because", Text: in.Rollout.Reason}},
		now:      []string{in.serving()},
	}
}
