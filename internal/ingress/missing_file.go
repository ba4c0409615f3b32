package ingress

import (
	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/hop"
	"github.com/dodona-project/dodona/internal/client/hop/purpose"
	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/internal/client/report"
)

// followsPage reports whether a page made the request, and the visitor's last page came from
// the variant. It is false without sticky sessions.
func (v *visit) followsPage(variant string) bool {
	return v != nil && v.FromPage && v.lastPageFrom(variant)
}

// ownsMiss reports whether a file that a variant lacks cannot belong to another variant's page:
// the visitor has no such page, or the other variants lack the file too.
func (v *visit) ownsMiss(variant string) bool {
	onlyPage := len(v.Tags) == 1 && !v.olderPage
	return v.followsPage(variant) && (onlyPage || v.search == foundNowhere)
}

// searchResult is the result of findResource.
type searchResult uint8

const (
	notSearched    searchResult = iota
	foundNowhere                // each variant of the visitor that still serves lacks the resource
	maybeElsewhere              // another variant has it, or did not respond
)

// heldMiss is a miss whose report waits for the result of findResource.
type heldMiss struct {
	pick   client.Pick
	result inflight.Result
	sample report.Sample
}

// misrouted reports whether the response lacks a resource that may belong to another variant's page.
func (h *siteHop) misrouted(e *hop.Exchange) bool {
	v := h.visit
	if v == nil || e.Resp == nil || !v.Missing(e.Resp) {
		return false
	}
	pageUnknown := e.Purpose == purpose.BlindSearch || v.Issued && v.FromPage
	return pageUnknown || v.olderPage || v.HasOtherTag(e.Pick.Endpoint.Variant)
}

// abandonedSearch reports whether the caller gave up during a search. It had already waited for another
// variant, and a search's misses do not count, so counting these would make the searched variant look worse.
func abandonedSearch(e *hop.Exchange, result inflight.Result) bool {
	searching := e.Purpose == purpose.Search || e.Purpose == purpose.BlindSearch
	return searching && result.Class == inflight.Abandoned && e.Resp == nil
}

// Report ends the pick of an attempt, unless its outcome says nothing about its variant.
func (h *siteHop) Report(e *hop.Exchange, result inflight.Result, sample report.Sample) {
	v, variant := h.visit, e.Pick.Endpoint.Variant
	if v.lostSession(e.Resp, variant) || abandonedSearch(e, result) {
		e.Pick.Discard()
		return
	}
	if h.foreignAction(e) {
		h.reportForeignAction(e, result, sample)
		return
	}
	if !h.misrouted(e) {
		e.Pick.ReportSample(result, sample)
		return
	}
	// The compare gate must see a missing route even if another variant then serves it.
	counts := sample.Selected && e.Pick.Assigned.Use != client.ForOtherGate
	// A file that no variant has must count before a rollout too, or it would seem new during one.
	usual := e.Pick.Assigned.Use == client.NotSampled || e.Pick.Assigned.Use == client.ForMonitoring
	awaitsSearch := v.search == notSearched && v.followsPage(variant)
	switch {
	case counts && !sample.ForeignAsset:
		e.Pick.ReportSample(result, sample)
	case awaitsSearch && (counts || usual):
		v.held = &heldMiss{e.Pick, result, sample}
	default:
		e.Pick.Discard()
	}
}

// endSearch records the result of findResource, and ends the miss that waited for it.
func (v *visit) endSearch(result searchResult) {
	miss := v.held
	v.search, v.held = result, nil
	switch {
	case miss == nil:
	case result == foundNowhere:
		miss.sample.ForeignAsset = false
		miss.pick.ReportSample(miss.result, miss.sample)
	default:
		miss.pick.Discard()
	}
}
