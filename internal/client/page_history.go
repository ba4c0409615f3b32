package client

import (
	"net/http"

	"github.com/dodona-project/dodona/internal/client/graphql"
	"github.com/dodona-project/dodona/internal/client/purpose"
	"github.com/dodona-project/dodona/internal/client/report"
	"github.com/dodona-project/dodona/internal/client/reqkind"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/ingress/visits"
	"github.com/dodona-project/dodona/internal/routing/hash"
)

// pageHistory remembers which pages have worked for which clients, if a service rehearses. The
// hosts get samples only during a rollout, and a site's few users may be on the canary from its start.
type pageHistory struct {
	sampler       sampler
	reads, writes visits.History   // separate, so that a crawler does not displace the rare writes
	routes        visits.History   // the reads that have ever worked on a variant
	shared        visits.Table     // the clients of each route
	audiences     visits.Audiences // also kept without rehearsals, while calls are sampled
}

func (p *pageHistory) of(req *http.Request) *visits.History {
	if reqkind.IsRead(req) {
		return &p.reads
	}
	return &p.writes
}

// uses returns the keys of an attempt's page on a variant.
func (a *attempt) uses(variant string) (byAll, byClient visits.Use) {
	h, req := a.hop, a.req
	_, operation, query := graphql.OperationInURL(req)
	byAll = visits.Use{Variant: variant, Route: classify.Route(req.Method, req.URL.Path), Query: classify.Query(query) + operation}
	byClient = byAll
	byClient.Client = h.clientKey(req)
	return byAll, byClient
}

// clientKey identifies a client within this process. It is 0 for a caller without a unit.
func (h *hop) clientKey(req *http.Request) uint32 {
	if h.anonymous() {
		return h.networkHash(hash.Offset, req)
	}
	return keyedHash(hash.Offset, h.request.Unit)
}

// recordHistory adds a sample of an ingress's responses to the history.
func (a *attempt) recordHistory() {
	s := a.hop.service
	learns := a.hop.inbound != nil && s.ingress.Load().rehearsal != nil
	wanted := learns || a.pick.assigned.use != notSampled
	if !wanted || a.method != "" || !s.history.sampler.selects() {
		return
	}
	if !a.purpose.Allows(purpose.ReportActivity) || a.foreignAction() || a.cacheMiss {
		return
	}
	symptom := classify.Status(a.resp.StatusCode)
	success := symptom == classify.None && !a.kind().Missing(a.resp)
	if symptom == classify.Redirect {
		kind, _ := redirectOf(&a.out, a.resp)
		success = kind != classify.ToItself && kind != classify.ToLocalhost
	}
	success = success && !a.status.Failure
	if success {
		a.recordClient(learns)
	}
	if !learns {
		return
	}
	byAll, byClient := a.uses(a.pick.Endpoint.Variant)
	if symptom == classify.None && reqkind.IsRead(a.req) {
		s.history.routes.Add(visits.Use{Variant: byAll.Variant, Route: byAll.Route}, true)
	}
	if success {
		s.history.shared.Add(byAll.Route, a.hop.visitsClient(a.req), true, false)
	}
	history := s.history.of(a.req)
	history.Add(byAll, success)
	history.Add(byClient, success)
}

// describeHistory tells the hosts how a page of the canary has done on stable, or that of a promoted
// variant on its fallback or standby.
func (a *attempt) describeHistory(s *report.Sample) {
	service := a.hop.service
	settings := service.ingress.Load().rehearsal
	s.SharedRoute = settings != nil && service.history.shared.Works(s.Route)
	var earlier string
	switch a.pick.Endpoint.Variant {
	case settings.GetCanaryVariant():
		earlier = settings.GetStableVariant()
	case settings.GetBake().GetVariant():
		earlier = settings.GetBake().GetFallback()
	default:
		if weights := service.ingress.Load().weights; len(weights) > 1 && weights[1].Standby {
			earlier = weights[1].Variant
		}
	}
	if a.hop.inbound == nil || earlier == "" {
		return
	}
	byAll, byClient := a.uses(earlier)
	history := service.history.of(a.req)
	s.WorksOnStable = history.Works(byAll)
	s.WorkedForClient = history.Works(byClient)
}
