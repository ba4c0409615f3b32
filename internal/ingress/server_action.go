package ingress

import (
	"bytes"
	"io"
	"net/http"
	"slices"

	"github.com/dodona-project/dodona/internal/client/hop"
	"github.com/dodona-project/dodona/internal/client/hop/purpose"
	"github.com/dodona-project/dodona/internal/client/hop/reqkind"
	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/internal/client/report"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// keepAction reads the body of a small server action, if its page may be from a variant other than
// the picked one. It cannot be copied on its way instead, because the server may not read all of it.
func (h *siteHop) keepAction(req *http.Request) error {
	v := h.visit
	if !hop.HasSmallBody(req) || !v.MayBeAction(req) || !v.HasOtherTag(v.next.Endpoint.Variant) {
		return nil
	}
	if h.site.testsOnlyReads() { // the page may be from the standby, which must get no writes
		return nil
	}
	body, err := h.ReadBody(req)
	v.action = body
	v.rewindAction(req)
	return err
}

// rewindAction prepares the body for the next attempt, if keepAction has read it.
func (v *visit) rewindAction(req *http.Request) {
	if v.action != nil {
		req.Body = io.NopCloser(bytes.NewReader(v.action))
	}
}

// lacks reports whether a variant lacks a file or an action for which another one can be tried.
func (v *visit) lacks(resp *http.Response) bool {
	if v.cacheMiss { // the client sends the query in full, so that this variant learns it
		return false
	}
	return v.Missing(resp) || v.action != nil && reqkind.UnknownAction(resp)
}

// foreignAction reports whether the endpoint lacks an action that may belong to another variant's page.
func (h *siteHop) foreignAction(e *hop.Exchange) bool {
	v := h.visit
	if v == nil || e.Resp == nil {
		return false
	}
	return reqkind.UnknownAction(e.Resp) && v.HasOtherTag(e.Pick.Endpoint.Variant)
}

// reportForeignAction counts the response only if the visitor's other variants lack the action too.
func (h *siteHop) reportForeignAction(e *hop.Exchange, result inflight.Result, sample report.Sample) {
	switch v := h.visit; {
	case e.Purpose == purpose.Search, v.search == maybeElsewhere:
		e.Pick.Discard()
	case v.action == nil: // it cannot be repeated, so it is only worth a warning
		e.EndUncounted(result, sample)
	case v.search == notSearched:
		v.held = &heldMiss{e.Pick, result, sample}
	default:
		e.Pick.ReportSample(result, sample)
	}
}

// testsOnlyReads reports whether visitors may have pages from an old version that must get no writes.
func (s *site) testsOnlyReads() bool {
	noWrites := func(t *donav1.RouteTest) bool { return t.ReadVariant != t.WriteVariant }
	return slices.ContainsFunc(s.Settings().Watch.GetTests(), noWrites)
}
