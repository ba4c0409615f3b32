package client

import (
	"net/http"

	"github.com/dodona-project/dodona/internal/client/purpose"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

func (v *visit) keepsReplica() bool { return v.affinity && !v.service.ingress.Load().hashesAttribute }

// keepReplica moves a decision to the visitor's endpoint in the same variant, if that is eligible.
func (v *visit) keepReplica(p *decide.Program, res *decide.Result) {
	if !v.keepsReplica() {
		return
	}
	pin, found := v.FindPin(p.Endpoint(res.Endpoint).Variant)
	if found && p.Prefer(res, pin.Names) {
		v.kept = p.Endpoint(res.Endpoint).ID
	}
}

// pinEndpoint records the endpoint that responded, and reports whether that changes the cookie.
func (h *hop) pinEndpoint(req *http.Request) bool {
	// Images and scripts load in parallel, and their pins would overwrite that of a session.
	if !h.purpose.Allows(purpose.PinEndpoint) || req.Header.Get("Sec-Fetch-Mode") == "no-cors" {
		return false
	}
	v, e := h.visit, &h.endpoint
	return v.keepsReplica() && e.ID != v.kept && v.SetPin(e.Variant, e.ID)
}

// lostSession reports whether a variant rejected a session that another variant may have opened.
// That happens to a healthy canary, for example when a visitor opens a second tab.
func (v *visit) lostSession(resp *http.Response, variant string) bool {
	if v == nil || resp == nil {
		return false
	}
	return v.Session && resp.StatusCode == http.StatusBadRequest && v.HasOtherPin(variant)
}
