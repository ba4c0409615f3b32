package apply

import (
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// warnAboutRemovals names what no longer protects a release once the stored template is replaced.
// Either template may be nil.
func (p *plan) warnAboutRemovals(stored, next *donav1.StartRolloutRequest) {
	stored, next = limits.WrittenSettings(stored), limits.WrittenSettings(next)
	removed := slices.Concat(removedChecks(stored, next), removedApprovals(stored, next), removedSafeguards(stored, next))
	if len(removed) > 0 {
		p.warn("the file removes %s", strings.Join(removed, ", "))
	}
}

func removedChecks(stored, next *donav1.StartRolloutRequest) (removed []string) {
	for _, check := range stored.GetAnalysis() {
		sameName := func(other *donav1.AnalysisQuery) bool { return other.GetName() == check.GetName() }
		if !slices.ContainsFunc(next.GetAnalysis(), sameName) {
			removed = append(removed, "the check "+limits.Quote(check.GetName()))
		}
	}
	return removed
}

func removedApprovals(stored, next *donav1.StartRolloutRequest) (removed []string) {
	for _, step := range stored.GetSchedule() {
		keeps := func(other *donav1.RolloutStep) bool { return other.Approval && other.BasisPoints == step.BasisPoints }
		if step.Approval && !slices.ContainsFunc(next.GetSchedule(), keeps) {
			removed = append(removed, "the approval at "+formatShare(step.BasisPoints))
		}
	}
	return removed
}

// removedSafeguards lists the built-in checks and limits that are turned off.
func removedSafeguards(stored, next *donav1.StartRolloutRequest) (removed []string) {
	if stored.GetRehearse() && !next.GetRehearse() {
		removed = append(removed, "the rehearsal")
	}
	if stored.GetBakeSeconds() > 0 && next.GetBakeSeconds() == 0 {
		removed = append(removed, "the bake")
	}
	remaining := limits.ChosenSettings(next)
	for _, s := range limits.ChosenSettings(stored) {
		sameKey := func(other limits.RolloutSetting) bool { return other.Key == s.Key }
		if s.Safeguard && !slices.ContainsFunc(remaining, sameKey) {
			removed = append(removed, "rollout."+s.Key)
		}
	}
	return removed
}
