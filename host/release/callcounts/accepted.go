package callcounts

import (
	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// isAccepted reports whether a sampled call's symptom is an accepted difference. A call without a
// symptom can only turn out to be slow.
func (b *Batch) isAccepted(call *donav1.CallOutcome) bool {
	if len(b.accepted) == 0 {
		return false
	}
	symptom, sample := b.statuses.symptom(call), call.GetSample()
	if symptom == classify.None {
		symptom = classify.Slow
	}
	return classify.CoversSample(b.accepted, symptom, sample)
}
