package client

import (
	"bytes"
	"io"
	"net/http"
	"time"

	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/internal/client/purpose"
	"github.com/dodona-project/dodona/internal/client/report"
	"github.com/dodona-project/dodona/internal/client/reqkind"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// maxActionBody limits the memory of a write that may have to be repeated.
const maxActionBody = 64 << 10

// keepAction reads the body of a small server action, if its page may be from a variant other than
// the picked one. It cannot be copied on its way instead, because the server may not read all of it.
func (h *hop) keepAction(req *http.Request) error {
	v := h.visit
	if !hasSmallBody(req) || !v.MayBeAction(req) || !v.HasOtherTag(v.next.Endpoint.Variant) {
		return nil
	}
	if h.service.testsOnlyReads() { // the page may be from the standby, which must get no writes
		return nil
	}
	body, err := h.readBody(req)
	v.action = body
	v.rewindAction(req)
	return err
}

func hasSmallBody(req *http.Request) bool {
	return reqkind.HasBody(req) && req.ContentLength > 0 && req.ContentLength <= maxActionBody
}

// readBody reads and closes a small body before the request is sent.
func (h *hop) readBody(req *http.Request) ([]byte, error) {
	defer closeBody(req.Body)
	if h.inbound != nil && h.timeout > 0 && !h.noUploadTimeout {
		defer time.AfterFunc(h.timeout, h.interruptUpload).Stop()
	}
	body, err := io.ReadAll(req.Body)
	if err != nil {
		return nil, &decide.RequestError{Err: err}
	}
	return body, nil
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
func (a *attempt) foreignAction() bool {
	v := a.hop.visit
	if v == nil || a.resp == nil {
		return false
	}
	return reqkind.UnknownAction(a.resp) && v.HasOtherTag(a.pick.Endpoint.Variant)
}

// reportForeignAction counts the response only if the visitor's other variants lack the action too.
func (a *attempt) reportForeignAction(result inflight.Result, sample report.Sample) {
	switch v := a.hop.visit; {
	case a.purpose == purpose.Search, v.search == maybeElsewhere:
		a.pick.discard()
	case v.action == nil: // it cannot be repeated, so it is only worth a warning
		a.endUncounted(result, sample)
	case v.search == notSearched:
		v.held = &heldMiss{a.pick, result, sample}
	default:
		a.pick.report(result, sample)
	}
}
