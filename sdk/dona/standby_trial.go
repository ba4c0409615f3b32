package dona

import (
	"math/rand/v2"
	"net/http"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/internal/purpose"
	"github.com/dodona-project/dodona/sdk/dona/internal/reqkind"
)

// standbyOnTrial returns the standby that hosts up to 0.6.0 want to compare with a failing variant.
func standbyOnTrial(config *donav1.ConfigSnapshot) *donav1.VariantWeight {
	if config.GetRouteWatch() != nil {
		return nil
	}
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
	st := s.current.Load()
	standby := st.trial
	if standby == nil || pick.Decision.Kind != KindWeight || pick.Endpoint.Variant == standby.Variant {
		return
	}
	readOnly := reqkind.IsRead(req) && req.Header.Get("Upgrade") == ""
	if !readOnly || s.isPageFile(req, reqkind.Of(req)) || reqkind.IsSocketIO(req.URL) {
		return
	}
	trial := assignment{visitor: keyedHash(st.monitoring.key, h.request.Unit), share: uint16(standby.TrialBasisPoints), use: forTrial}
	if rand.Uint32N(10_000) < standby.TrialBasisPoints {
		other, ok := h.pickVariant(req.Context(), false, func(variant string) bool { return variant == standby.Variant })
		if !ok {
			return
		}
		pick.Cancel()
		*pick = other
		h.purpose, h.readOnly = purpose.Trial, true
	}
	pick.assigned = trial
}
