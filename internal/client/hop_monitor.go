package client

import (
	"net/http"

	"github.com/dodona-project/dodona/internal/protocol/proxyhooks"
)

func fromMonitor(w http.ResponseWriter) bool {
	m, ok := w.(proxyhooks.MonitorDetector)
	return ok && m.FromMonitor()
}

// avoidCanary gives a monitor the response that it would get without a rollout.
func (h *hop) avoidCanary(req *http.Request, pick *Pick) {
	if !pick.program.UnderAnalysis(pick.index) {
		return
	}
	canary := pick.Endpoint.Variant
	other, found := h.pickVariant(req.Context(), false, func(variant string) bool { return variant != canary })
	if found {
		pick.Cancel()
		*pick = other
	}
}
