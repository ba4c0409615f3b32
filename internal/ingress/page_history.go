package ingress

import (
	"net/http"

	"github.com/dodona-project/dodona/internal/client/hop"
	"github.com/dodona-project/dodona/internal/client/hop/graphql"
	"github.com/dodona-project/dodona/internal/client/hop/reqkind"
	"github.com/dodona-project/dodona/internal/client/hop/visits"
	"github.com/dodona-project/dodona/internal/client/report"
	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// pageHistory remembers which pages have worked for which clients, if a service rehearses. The
// hosts get samples only during a rollout, and a site's few users may be on the canary from its start.
type pageHistory struct {
	reads, writes visits.History // separate, so that a crawler does not displace the rare writes
	routes        visits.History // the reads that have ever worked on a variant
}

func (p *pageHistory) of(req *http.Request) *visits.History {
	if reqkind.IsRead(req) {
		return &p.reads
	}
	return &p.writes
}

// uses returns the keys of an attempt's page on a variant.
func (h *siteHop) uses(e *hop.Exchange, variant string) (byAll, byClient visits.Use) {
	req := e.Req
	_, operation, query := graphql.OperationInURL(req)
	byAll = visits.Use{Variant: variant, Route: classify.Route(req.Method, req.URL.Path), Query: classify.Query(query) + operation}
	byClient = byAll
	byClient.Client = h.ClientKey(req)
	return byAll, byClient
}

// Learn adds a response to the history.
func (h *siteHop) Learn(e *hop.Exchange, success bool) {
	s := h.site
	byAll, byClient := h.uses(e, e.Pick.Endpoint.Variant)
	if classify.Status(e.Resp.StatusCode) == classify.None && reqkind.IsRead(e.Req) {
		s.history.routes.Add(visits.Use{Variant: byAll.Variant, Route: byAll.Route}, true)
	}
	if success {
		s.SharedRoutes.Add(byAll.Route, h.visitsClient(e.Req), true, false)
	}
	history := s.history.of(e.Req)
	history.Add(byAll, success)
	history.Add(byClient, success)
}

// describeHistory tells the hosts how a page of the canary has done on stable, or that of a promoted
// variant on its fallback or standby.
func (h *siteHop) describeHistory(e *hop.Exchange, s *report.Sample) {
	service := h.site
	settings := service.Settings().Rehearsal
	var earlier string
	switch e.Pick.Endpoint.Variant {
	case settings.GetCanaryVariant():
		earlier = settings.GetStableVariant()
	case settings.GetBake().GetVariant():
		earlier = settings.GetBake().GetFallback()
	default:
		if weights := service.Settings().Weights; len(weights) > 1 && weights[1].Standby {
			earlier = weights[1].Variant
		}
	}
	if earlier == "" {
		return
	}
	byAll, byClient := h.uses(e, earlier)
	history := service.history.of(e.Req)
	s.WorksOnStable = history.Works(byAll)
	s.WorkedForClient = history.Works(byClient)
}
