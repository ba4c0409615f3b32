package verdict

import (
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/internal/evidence/comparison"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// reliesOnBake reports whether a fallback will protect the visitors, and the user has not chosen
// how much evidence to wait for. After a migration, the old version gets no requests, so it protects nobody.
func (in *Input) reliesOnBake() bool {
	p := in.Plan
	explicit := p.Spec.GetEvidenceWaitSeconds() > 0 || !p.noStepMinimum
	hasFallback := p.Spec.GetBakeSeconds() > 0 && !slices.Contains(in.Comparison.Accepted, comparison.Migration)
	return hasFallback && !explicit && in.Rehearsal.Pages > 0
}

// leavesEvidenceToBake reports whether the evidence step need not wait, because the wanted evidence
// cannot arrive within maxEarlyWait.
func (in *Input) leavesEvidenceToBake() bool {
	p, a := in.Plan, in.Comparison
	if !in.reliesOnBake() || a.MostlyFailed || !in.canGatherEvidence() {
		return false
	}
	left := min(p.evidenceWait(), p.Duration(p.evidenceStep())+maxEarlyWait)
	if in.gathersEvidence() {
		left -= in.Dwell
	}
	if a.Compared < wantedRequests {
		return a.Requests == 0 || in.timeToGet(wantedRequests-float64(a.Compared), a.Requests) > left
	}
	return in.timeToGet(wantedClients-float64(a.ComparedClients), a.Clients) > left
}

// Unproven describes the usual routes that a bake still waits for. It is empty once all have worked.
func Unproven(e *statev1.BakeEvidence) string {
	if e.UsualUnknown {
		return "the routes that visitors usually use are not known yet"
	}
	if len(e.Unused) == 0 {
		return ""
	}
	writes := 0
	for _, page := range e.Unused {
		if page.Write {
			writes++
		}
	}
	unused := fmt.Sprintf("%d of %d usual routes not used yet", len(e.Unused), len(e.Usual))
	switch writes {
	case 0:
		return unused
	case 1:
		return unused + ", including 1 write"
	}
	return fmt.Sprintf("%s, including %d writes", unused, writes)
}
