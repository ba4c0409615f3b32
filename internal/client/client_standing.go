package client

import (
	"net/http"
	"slices"

	"github.com/dodona-project/dodona/internal/client/purpose"
	"github.com/dodona-project/dodona/internal/client/reqkind"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// recordClient notes that a variant has served the attempt's client. always means that this caller
// does so between rollouts too.
func (a *attempt) recordClient(always bool) {
	if a.purpose == purpose.Opinion || a.purpose == purpose.Trial || a.purpose == purpose.Monitor {
		return
	}
	h, variant := a.hop, a.pick.Endpoint.Variant
	audiences, weights := &h.service.history.audiences, h.service.ingress.Load().weights
	isStable := inRollout(weights, variant) && variant != weights[0].Variant
	replaced := slices.Contains(h.service.ingress.Load().split().replaced, variant)
	if replaced || isStable && audiences.Complete(variant) { // a client that arrives now is new
		return
	}
	audiences.Add(variant, h.clientKey(a.req), h.isAnonymousRead(a.req), always && !isStable)
}

// standing reports whether a client of a variant has used an earlier one. Its cookie shows that even
// to another proxy, or after a restart.
func (h *hop) standing(req *http.Request, variant string) donav1.ClientStanding {
	settings, audiences := h.service.ingress.Load(), &h.service.history.audiences
	weights, client := settings.weights, h.clientKey(req)
	if len(weights) < 2 || client == 0 {
		return donav1.ClientStanding_CLIENT_STANDING_UNKNOWN
	}
	var remembered, tagged, hasOthers, complete bool
	reader := h.isAnonymousRead(req)
	for _, earlier := range weights[1:] {
		name := earlier.Variant
		if name == variant && name == settings.rehearsal.GetBake().GetVariant() {
			continue
		}
		served, others := audiences.Has(name, client, reader)
		remembered = remembered || served
		hasOthers = hasOthers || others
		tagged = tagged || h.visit.wasServedBy(name)
		complete = complete || audiences.Complete(name)
	}
	hasCookie := h.visit != nil && !h.visit.Issued
	knownToBeNew := complete || !weights[0].UnderAnalysis && hasCookie
	if !complete { // the other users may all have been on the new version
		_, others := audiences.Has(weights[0].Variant, client, reader)
		hasOthers = hasOthers || others
	}
	switch {
	case remembered && !hasOthers:
		return donav1.ClientStanding_CLIENT_STANDING_ONLY
	case remembered, tagged:
		return donav1.ClientStanding_CLIENT_STANDING_RETURNING
	case knownToBeNew:
		return donav1.ClientStanding_CLIENT_STANDING_NEW
	}
	return donav1.ClientStanding_CLIENT_STANDING_UNKNOWN
}

// isFromOwnPage reports whether a request is known not to come from a form or script of another variant.
func (h *hop) isFromOwnPage(req *http.Request, variant string) bool {
	v, kind := h.visit, reqkind.Of(req)
	switch {
	case kind.Page && reqkind.IsRead(req):
		return true
	case v != nil && len(v.Tags) > 0:
		return v.Tags[0] == v.Tag(variant)
	default:
		return !kind.Page && !kind.FromPage
	}
}

// wasServedBy verifies the cookie's tag for a variant. v may be nil.
func (v *visit) wasServedBy(variant string) bool {
	return v != nil && len(v.Tags) > 0 && slices.Contains(v.Tags, v.Tag(variant))
}

func isReturning(s donav1.ClientStanding) bool {
	return s >= donav1.ClientStanding_CLIENT_STANDING_RETURNING
}
