package dona

import (
	"math/rand/v2"
	"net/http"

	"github.com/dodona-project/dodona/internal/routename"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// standbyOnTrial returns the standby that the hosts want to compare with a failing variant.
func standbyOnTrial(config *donav1.ConfigSnapshot) *donav1.VariantWeight {
	for _, w := range config.GetWeights() {
		if w.TrialBasisPoints > 0 && w.Standby && w.Weight == 0 {
			return w
		}
	}
	return nil
}

// tryStandby moves a random share of the first picks to a standby that is on trial. Old code may
// not suit migrated data, so it gets only requests that change nothing.
func (h *hop) tryStandby(req *http.Request, pick *Pick) {
	s := h.service
	standby := s.current.Load().trial
	if standby == nil || h.endpoint.ID != "" || pick.Decision.Kind != KindWeight || pick.Endpoint.Variant == standby.Variant {
		return
	}
	readOnly := (req.Method == "" || req.Method == http.MethodGet || req.Method == http.MethodHead) && req.Header.Get("Upgrade") == ""
	if !readOnly || routename.HashedAsset(req.URL.Path) || isSocketIO(req.URL) {
		return
	}
	if rand.Uint32N(10_000) < standby.TrialBasisPoints {
		other, ok := h.pickVariant(req.Context(), false, func(variant string) bool { return variant == standby.Variant })
		if !ok {
			return
		}
		pick.Cancel()
		*pick, h.triedStandby = other, true
	}
	pick.assigned = assignment{share: uint16(standby.TrialBasisPoints), trial: true}
}
