package dona

import "net/http"

// monitored is the ResponseWriter of dona proxy, which recognizes monitoring systems.
type monitored interface {
	// FromMonitor reports whether the request is a metrics scrape or a health probe. Its
	// outcome says nothing about what users get, so it is not reported.
	FromMonitor() bool
}

func fromMonitor(w http.ResponseWriter) bool {
	m, ok := w.(monitored)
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
