package ingress

import (
	"context"
	"io"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/hop"
	"github.com/dodona-project/dodona/internal/client/hop/purpose"
	"github.com/dodona-project/dodona/internal/client/hop/visits"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// copyTimeout is how long a visitor waits for the headers of stable's response to a copy.
const copyTimeout = 10 * time.Second

// wantsOpinion reports whether stable's response could show that a symptom is the canary's fault.
func (h *siteHop) wantsOpinion(req *http.Request, symptom classify.Symptom) bool {
	switch symptom {
	case classify.Failure, classify.NotFound, classify.Redirect: // the hosts excuse a redirect that works
		return true
	case classify.Denied: // the rehearsal has tried the public pages, so this client may be blocked on purpose
		return !h.IsAnonymousRead(req)
	}
	return false
}

// secondOpinion reports the canary's response to a repeatable request. If that has a symptom on a
// route that works on stable, it sends the request there too. It returns the visitor's response.
func (h *siteHop) secondOpinion(base http.RoundTripper, req *http.Request, resp *http.Response, settings *donav1.RehearsalSettings) *http.Response {
	s, route := h.site, classify.Route(req.Method, req.URL.Path)
	symptom := classify.Status(resp.StatusCode)
	replace := symptom == classify.Failure || symptom == classify.NotFound // a restriction may be deliberate
	version := s.Status().Version
	report := func(o *donav1.RouteOpinions) {
		o.Route = route
		s.Client().Reporter().Opinion(s.Name(), settings.CanaryVariant, version, o)
	}
	switch {
	case !h.Purpose.Allows(purpose.ThenOpinion):
		return resp
	case succeeded(resp):
		report(&donav1.RouteOpinions{Normal: 1})
		return resp
	case !h.wantsOpinion(req, symptom):
		return resp
	case h.Page(req).Accepted(settings.Accepted, symptom):
		return resp
	case !s.rehearsal.routes.Works(route), !s.rehearsal.copyLimit.Allow():
		return resp
	}
	resp, pair := h.ask(base, req, resp, settings.StableVariant, replace)
	if pair != nil {
		report(pair)
	}
	return resp
}

// fallbackOpinion sends a repeatable request that failed on a promoted version to the old one: during
// a test of its route, or for any server error during a bake. It returns the visitor's response.
func (h *siteHop) fallbackOpinion(base http.RoundTripper, req *http.Request, resp *http.Response, settings *donav1.RehearsalSettings) *http.Response {
	s, bake, variant := h.site, settings.Bake, h.Endpoint.Variant
	symptom := classify.Status(resp.StatusCode)
	if bake == nil || variant == bake.Fallback || !h.wantsOpinion(req, symptom) {
		return resp
	}
	watch, failure := s.Settings().Watch, h.FailureOf(req, resp)
	route, target := failure.Page.Route, bake.Fallback
	if variant == bake.Variant {
		h.Test = s.Failures.TestOf(h.TestsFor(req, h.Endpoint), failure)
	}
	switch {
	case h.Test == nil && symptom != classify.Failure:
		return resp
	case hop.IsDeliberate(resp), slices.Contains(bake.SuccessStatuses, uint32(resp.StatusCode)):
		return resp
	case failure.Page.Accepted(bake.Accepted, symptom), failure.Page.Accepted(settings.Accepted, symptom):
		return resp
	case !s.rehearsal.copyLimit.Allow():
		return resp
	}
	// Once a route has worked, its errors may come from a fix, which the old page would undo.
	worked := slices.Contains(watch.GetWorkedRoutes(), classify.Hash(route)) || s.history.routes.Works(visits.Use{Variant: bake.Variant, Route: route})
	// There is no watch while a rollout with another gate runs during the bake.
	replace := watch == nil || watch.CoversUntried && !worked
	if h.Test != nil {
		target, replace = h.Test.ReadVariant, symptom != classify.Denied
	}
	resp, _ = h.ask(base, req, resp, target, replace)
	h.ReadOnly = h.Endpoint.Variant == target
	return resp
}

// ask sends a copy of a request to another variant. It returns the visitor's response, and the pair
// without its route. The pair is nil if there was nothing to compare.
//
// A copy is a second attempt, which may succeed on any version. So the variant that failed gets a
// second attempt too. The two take turns in going first, and the first success is the last attempt.
func (h *siteHop) ask(base http.RoundTripper, req *http.Request, resp *http.Response, variant string, replace bool) (_ *http.Response, pair *donav1.RouteOpinions) {
	s := h.site
	pick, found := h.pickAgain(req, variant, client.ForTest)
	if !found {
		return resp, nil
	}
	failure := h.FailureOf(req, resp)
	s.Failures.Note(failure)
	repeats := s.Settings().Watch != nil // otherwise the hosts evaluate no samples
	if repeats && s.Failures.RepeatsFirst(failure.Page.Route) {
		if better, worked := h.repeat(base, req, resp, replace); worked {
			pick.Cancel()
			return better, nil
		}
		repeats = false
	}
	query := max(classify.Query(req.URL.RawQuery), classify.NoQuery)
	other, err := h.sendCopy(base, req, pick)
	switch {
	case req.Context().Err() != nil: // the visitor has left
		repeats = false
	case err != nil, classify.Status(other.StatusCode) == classify.Failure:
		pair = &donav1.RouteOpinions{Query: query, Agreed: 1, StableFailed: 1}
	case !succeeded(other):
		pair = &donav1.RouteOpinions{Query: query, Agreed: 1}
		repeats = repeats && classify.Status(other.StatusCode) != classify.Redirect // both versions mean it
	default:
		pair = &donav1.RouteOpinions{Query: query, Differed: 1, Code: strconv.Itoa(resp.StatusCode)}
		return h.keepOne(resp, other, pick.Endpoint, replace), pair
	}
	if other != nil {
		closeBody(other.Body)
	}
	if repeats {
		resp, _ = h.repeat(base, req, resp, replace)
	}
	return resp, pair
}

// repeat sends a failed request to the same variant again. It returns the visitor's response.
func (h *siteHop) repeat(base http.RoundTripper, req *http.Request, resp *http.Response, replace bool) (_ *http.Response, worked bool) {
	pick, found := h.pickAgain(req, h.Endpoint.Variant, client.ForRepetition)
	if !found {
		return resp, false
	}
	other, err := h.sendCopy(base, req, pick)
	if err != nil {
		return resp, false
	}
	if !succeeded(other) {
		closeBody(other.Body)
		return resp, false
	}
	return h.keepOne(resp, other, pick.Endpoint, replace), true
}

// pickAgain picks an endpoint of a variant for a further attempt at a read.
func (h *siteHop) pickAgain(req *http.Request, variant string, use client.SampleUse) (pick client.Pick, found bool) {
	pick, found = h.PickVariant(req.Context(), false, func(name string) bool { return name == variant })
	pick.Assigned = client.Assignment{Visitor: client.KeyedHash(h.site.VisitorKey(), h.Request.Unit), Use: use}
	return pick, found
}

// keepOne returns the response that the visitor gets, and closes the other.
func (h *siteHop) keepOne(failed, better *http.Response, from decide.Endpoint, replace bool) *http.Response {
	if !replace {
		closeBody(better.Body)
		return failed
	}
	h.Endpoint = from
	closeBody(failed.Body)
	return better
}

// sendCopy makes one attempt while the canary's response is still open, so it has its own context.
func (h *siteHop) sendCopy(base http.RoundTripper, req *http.Request, pick client.Pick) (*http.Response, error) {
	ctx, cancel := context.WithCancel(req.Context())
	defer time.AfterFunc(copyTimeout, cancel).Stop()
	resp, err := h.SendCopy(base, req.WithContext(ctx), &pick)
	if err != nil {
		cancel()
		return nil, err
	}
	resp.Body = cancelOnClose{resp.Body, cancel}
	return resp, nil
}

type cancelOnClose struct {
	io.ReadCloser
	cancel context.CancelFunc
}

func (b cancelOnClose) Close() error {
	defer b.cancel()
	return b.ReadCloser.Close()
}
