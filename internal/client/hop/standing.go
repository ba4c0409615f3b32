package hop

import (
	"net/http"
	"slices"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/hop/purpose"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/routing/hash"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// recordHistory remembers the clients of a sample of the responses, and passes those responses to the observer.
func (a *attempt) recordHistory() {
	s := a.hop.Service
	learns := a.hop.Hooks != nil && s.Settings().Rehearsal != nil
	wanted := learns || a.Pick.Assigned.Use != client.NotSampled
	if !wanted || a.method != "" || !s.history.Selects() {
		return
	}
	if !a.Purpose.Allows(purpose.ReportActivity) || a.excused() || a.CacheMiss {
		return
	}
	symptom := classify.Status(a.Resp.StatusCode)
	success := symptom == classify.None && !a.Kind().Missing(a.Resp)
	if symptom == classify.Redirect {
		kind, _ := redirectOf(&a.out, a.Resp)
		success = kind != classify.ToItself && kind != classify.ToLocalhost
	}
	success = success && !a.status.Failure
	if success {
		a.recordClient(learns)
	}
	if learns {
		a.hop.Hooks.Learn(&a.Exchange, success)
	}
}

// recordClient notes that a variant has served the attempt's client. always means that this caller
// does so between rollouts too.
func (a *attempt) recordClient(always bool) {
	if a.Purpose == purpose.Opinion || a.Purpose == purpose.Trial || a.Purpose == purpose.Monitor {
		return
	}
	h, variant := a.hop, a.Pick.Endpoint.Variant
	audiences, weights := &h.Service.audiences, h.Service.Settings().Weights
	isStable := client.InRollout(weights, variant) && variant != weights[0].Variant
	replaced := slices.Contains(h.Service.Settings().Split().Replaced, variant)
	if replaced || isStable && audiences.Complete(variant) { // a client that arrives now is new
		return
	}
	audiences.Add(variant, h.ClientKey(a.Req), h.IsAnonymousRead(a.Req), always && !isStable)
}

// standing reports whether a client of a variant has used an earlier one. Its request may prove that
// even to another proxy, or after a restart.
func (h *Hop) standing(req *http.Request, variant string) donav1.ClientStanding {
	settings, audiences := h.Service.Settings(), &h.Service.audiences
	weights, client := settings.Weights, h.ClientKey(req)
	if len(weights) < 2 || client == 0 {
		return donav1.ClientStanding_CLIENT_STANDING_UNKNOWN
	}
	var remembered, tagged, hasOthers, complete bool
	reader := h.IsAnonymousRead(req)
	for _, earlier := range weights[1:] {
		name := earlier.Variant
		if name == variant && name == settings.Rehearsal.GetBake().GetVariant() {
			continue
		}
		served, others := audiences.Has(name, client, reader)
		remembered = remembered || served
		hasOthers = hasOthers || others
		tagged = tagged || h.Hooks != nil && h.Hooks.WasServedBy(name)
		complete = complete || audiences.Complete(name)
	}
	hasVisited := h.Hooks != nil && h.Hooks.HasVisited()
	knownToBeNew := complete || !weights[0].UnderAnalysis && hasVisited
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

func isReturning(s donav1.ClientStanding) bool {
	return s >= donav1.ClientStanding_CLIENT_STANDING_RETURNING
}

// ClientKey identifies a client within this process. It is 0 for a caller without a unit.
func (h *Hop) ClientKey(req *http.Request) uint32 {
	if h.anonymous() {
		return h.NetworkHash(hash.Offset, req)
	}
	return client.KeyedHash(hash.Offset, h.Request.Unit)
}

func (h *Hop) anonymous() bool { return h.Hooks != nil && h.Hooks.Anonymous() }

// NetworkHash returns the keyed hash of [Caller.Network], without allocating. It requires hooks.
func (h *Hop) NetworkHash(key uint64, req *http.Request) uint32 {
	return client.KeyedHash(key, h.Hooks.Network(req).AppendTo(make([]byte, 0, 32)))
}
