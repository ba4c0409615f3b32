package apply

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/dodona-project/dodona/host/internal/domain/verdict"
	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/internal/comparison"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// warnAboutRemovals names the safeguards that a service loses with its stored rollout template.
// Either template may be nil.
func (p *plan) warnAboutRemovals(stored, next *donav1.StartRolloutRequest) {
	if removed := slices.Concat(removedChecks(stored, next), removedSettings(stored, next)); len(removed) > 0 {
		p.warn("rollout is replaced as a whole, which removes %s", strings.Join(removed, ", "))
	}
}

func removedChecks(stored, next *donav1.StartRolloutRequest) (removed []string) {
	for _, q := range stored.GetAnalysis() {
		isGate := comparison.IsGate(q) || verdict.TestsErrorLimit(q)
		sameName := func(other *donav1.AnalysisQuery) bool { return other.GetName() == q.GetName() }
		if !isGate && !slices.ContainsFunc(next.GetAnalysis(), sameName) {
			removed = append(removed, "the check "+limits.Quote(q.GetName()))
		}
	}
	return removed
}

func removedSettings(stored, next *donav1.StartRolloutRequest) (removed []string) {
	if hasApproval(stored) && !hasApproval(next) {
		removed = append(removed, "the approval")
	}
	if comparison.Selected(stored) && hasErrorLimit(stored) && !hasErrorLimit(next) {
		removed = append(removed, "max_error")
	}
	before, after := stored.ProtoReflect(), next.ProtoReflect()
	for _, s := range limits.RolloutSettings(&donav1.StartRolloutRequest{}) {
		optionalLimit := s.Safeguard && !s.ClientDefault
		protects := optionalLimit || s.Key == "rehearse_paths" || s.Key == "failure_statuses"
		field := before.Descriptor().Fields().ByName(protoreflect.Name(s.Field))
		if protects && before.Has(field) && !after.Has(field) {
			removed = append(removed, s.Key)
		}
	}
	return removed
}

func hasApproval(r *donav1.StartRolloutRequest) bool {
	return slices.ContainsFunc(r.GetSchedule(), (*donav1.RolloutStep).GetApproval)
}

func hasErrorLimit(r *donav1.StartRolloutRequest) bool {
	return r != nil && r.MaxErrorPercent != comparison.NoErrorLimit
}
