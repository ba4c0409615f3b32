package ingress

import (
	"net/http"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/hop/purpose"
)

// MonitorDetector is a ResponseWriter that recognizes monitoring systems. A server may supply one.
type MonitorDetector interface {
	// FromMonitor reports whether the request is a metrics scrape or a health probe.
	FromMonitor() bool
}

func fromMonitor(w http.ResponseWriter) bool {
	m, ok := w.(MonitorDetector)
	return ok && m.FromMonitor()
}

// Reroute gives a monitor the response that it would get without a rollout.
func (h *siteHop) Reroute(req *http.Request, pick *client.Pick) {
	if h.Purpose != purpose.Monitor || !pick.UnderAnalysis() {
		return
	}
	canary := pick.Endpoint.Variant
	other, found := h.PickVariant(req.Context(), false, func(variant string) bool { return variant != canary })
	if found {
		pick.Cancel()
		*pick = other
	}
}
