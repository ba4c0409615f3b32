package client

import (
	"net/http"

	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/internal/client/purpose"
	"github.com/dodona-project/dodona/internal/client/report"
	"github.com/dodona-project/dodona/internal/client/reqkind"
	"github.com/dodona-project/dodona/internal/evidence/classify"
)

func (a *attempt) kind() reqkind.Kind {
	k := reqkind.Of(a.req)
	k.IsScript = a.isScript
	return k
}

// isPageFile reports whether a request is for a static file that a page refers to, and that may
// therefore exist in only one variant. APIs serve JSON and images too, so those require a sign
// of a page.
func (s *Service) isPageFile(req *http.Request, kind reqkind.Kind) bool {
	switch ext := classify.StaticExtension(req.URL.Path); {
	case ext == "", !reqkind.IsRead(req):
		return false
	case ext == ".json":
		return kind.FromPage
	}
	return kind.Code || kind.FromPage || s.sampler.sawPage.Load()
}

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
	pick   Pick
	result inflight.Result
	sample report.Sample
}

// misrouted reports whether the response lacks a resource that may belong to another variant's page.
func (a *attempt) misrouted() bool {
	v := a.hop.visit
	if v == nil || a.resp == nil || !v.Missing(a.resp) {
		return false
	}
	pageUnknown := a.purpose == purpose.BlindSearch || v.Issued && v.FromPage
	return pageUnknown || v.olderPage || v.HasOtherTag(a.pick.Endpoint.Variant)
}

// abandonedSearch reports whether the caller gave up during a search. It had already waited for another
// variant, and a search's misses do not count, so counting these would make the searched variant look worse.
func (a *attempt) abandonedSearch(result inflight.Result) bool {
	searching := a.purpose == purpose.Search || a.purpose == purpose.BlindSearch
	return searching && result.Class == inflight.Abandoned && a.resp == nil
}

// report ends the pick of an attempt, unless its outcome says nothing about its variant.
func (a *attempt) report(result inflight.Result, sample report.Sample) {
	v, variant := a.hop.visit, a.pick.Endpoint.Variant
	if v.lostSession(a.resp, variant) || a.abandonedSearch(result) {
		a.pick.discard()
		return
	}
	if a.foreignAction() {
		a.reportForeignAction(result, sample)
		return
	}
	if !a.misrouted() {
		a.pick.report(result, sample)
		return
	}
	// The compare gate must see a missing route even if another variant then serves it.
	counts := sample.Selected && a.pick.assigned.use != forOtherGate
	// A file that no variant has must count before a rollout too, or it would seem new during one.
	usual := a.pick.assigned.use == notSampled || a.pick.assigned.use == forMonitoring
	awaitsSearch := v.search == notSearched && v.followsPage(variant)
	switch {
	case counts && !sample.ForeignAsset:
		a.pick.report(result, sample)
	case awaitsSearch && (counts || usual):
		v.held = &heldMiss{a.pick, result, sample}
	default:
		a.pick.discard()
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
		miss.pick.report(miss.result, miss.sample)
	default:
		miss.pick.discard()
	}
}
