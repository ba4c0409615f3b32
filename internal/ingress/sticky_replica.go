package ingress

import (
	"net/http"

	"github.com/dodona-project/dodona/internal/client/hop/purpose"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

func (v *visit) keepsReplica() bool { return v.affinity && !v.site.Settings().HashesAttribute }

// Prefer implements [client.Affinity]. It moves a decision to the visitor's endpoint in the same variant,
// if that is eligible.
func (v *visit) Prefer(p *decide.Program, res decide.Result) decide.Result {
	if !v.keepsReplica() {
		return res
	}
	pin, found := v.FindPin(p.Endpoint(res.Endpoint).Variant)
	if found && p.Prefer(&res, pin.Names) {
		v.kept = p.Endpoint(res.Endpoint).ID
	}
	return res
}

// pinEndpoint records the endpoint that responded, and reports whether that changes the cookie.
func (h *siteHop) pinEndpoint(req *http.Request) bool {
	// Images and scripts load in parallel, and their pins would overwrite that of a session.
	if !h.Purpose.Allows(purpose.PinEndpoint) || req.Header.Get("Sec-Fetch-Mode") == "no-cors" {
		return false
	}
	v, e := h.visit, &h.Endpoint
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
