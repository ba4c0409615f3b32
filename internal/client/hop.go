package client

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/client/purpose"
	"github.com/dodona-project/dodona/internal/client/reqkind"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

const (
	firstSnapshot = hostFirst + 500*time.Millisecond // how long the first request to a service waits for a snapshot
	maxAttempts   = 3
	maxRefused    = 16 // refused connections that do not count toward maxAttempts
)

// hop sends one HTTP request to a service. The request passes these steps in order:
//
//  1. pick selects an endpoint by residency, flags and weights.
//  2. stayWithPage moves the request of an open page to that page's variant.
//  3. avoidCanary moves a monitor's request, or tryOldVersion moves that of a client that has just failed.
//  4. tryEndpoints sends it, with failover.
//  5. secondOpinion sends stable a copy if the canary's response has a symptom, and
//     fallbackOpinion does the same for a promoted version.
//  6. findResource repeats it on the visitor's other variants if the resource is missing.
//  7. updateCookie records the variant and the endpoint.
//
// send has steps 1, 3 and 4. sendObserved adds step 5 for an ingress, and sendSticky adds the
// rest. Each attempt has one [purpose.Purpose], which determines the later steps that apply.
// A preview has only step 4, among the endpoints that pickPreview selects.
type hop struct {
	service *Service
	request decide.Request
	timeout time.Duration             // upstream timeout; 0 = none
	failure func(*http.Response) bool // nil = default classification
	inbound http.ResponseWriter       // set when proxying for an outside client
	visit   *visit                    // set by sendSticky and sendPreview, which make the first pick

	previewToken                    string // not verified
	serviceTimeout, noUploadTimeout bool   // as in IngressConfig

	graphQLBody []byte            // kept while calls are sampled, because it names the operation
	test        *donav1.RouteTest // that has moved or copied the request
	copied      bool              // the old version has had a copy
	readOnly    bool              // the response is from an old version, which must not get the page's writes

	// The state of the latest attempt.
	purpose   purpose.Purpose
	exhausted bool // it failed because the caller lacks a resource
	endpoint  decide.Endpoint
	attempts  int
}

// send forwards the request. One that fails in the caller counts against no endpoint, so it
// is reported as unroutable.
func (h *hop) send(base http.RoundTripper, req *http.Request) (*http.Response, error) {
	h.exhausted = false
	resp, err := h.tryEndpoints(base, req)
	if h.exhausted && h.purpose.Allows(purpose.ReportActivity) {
		h.service.client.reporter.Unroutable(h.service.name)
	}
	return resp, err
}

// tryEndpoints tries up to maxAttempts endpoints that do not refuse the connection. The third
// attempt prefers another variant.
//
// Its frame is on the stack of every waiting request, so it holds no copy of a Pick or a Request.
func (h *hop) tryEndpoints(base http.RoundTripper, req *http.Request) (*http.Response, error) {
	ctx, body := req.Context(), req.Body
	a := newAttempt(h, req)
	if h.visit != nil {
		a.pick = h.visit.next
	} else if err := h.pick(ctx, &a.pick); err != nil {
		closeBody(body)
		return nil, err
	}
	if h.serviceTimeout {
		h.timeout = cmp.Or(h.service.ingress.Load().timeout, h.timeout)
	}
	if a.pick.assigned.use != notSampled || h.service.inspects() {
		var err error
		if body, err = h.keepOperation(req); err != nil {
			a.pick.Cancel()
			return nil, err
		}
	}
	switch h.purpose {
	case purpose.Monitor:
		h.avoidCanary(req, &a.pick)
	case purpose.Routed:
		h.tryOldVersion(req, &a.pick)
	}
	for refused := 0; ; {
		h.endpoint = a.pick.Endpoint
		h.purpose = h.purpose.ForPick(a.pick.Decision.Flag != "", a.pick.assigned.use == forComparison)
		h.attempts++
		h.exhausted = false
		resp, retry, err := a.send(base, body)
		if a.refused && refused < maxRefused {
			refused++
		}
		if !retry || h.attempts-refused == maxAttempts {
			a.upload.release()
			return resp, err
		}
		var next error
		if reqkind.HasBody(req) && !a.upload.reclaim() {
			if req.GetBody == nil {
				return nil, err
			}
			if body, next = req.GetBody(); next != nil {
				return nil, errors.Join(err, next)
			}
		}
		reached := a.reached
		if a, next = h.nextAttempt(a); next != nil {
			closeBody(body)
			if reached && h.inbound != nil {
				return nil, err // the client gets 502 for a bad response, not 503 for the lack of a second endpoint
			}
			return nil, errors.Join(err, next)
		}
	}
}

// nextAttempt picks an endpoint that has not been tried.
func (h *hop) nextAttempt(failed *attempt) (a *attempt, err error) {
	h.request.Tried = append(slices.Clip(h.request.Tried), h.endpoint.ID) // the list is the caller's
	a = newAttempt(h, failed.req)
	if h.purpose == purpose.Preview {
		a.pick, err = h.pickPreview(a.req.Context())
		return a, err
	}
	ctx, isLast := a.req.Context(), h.attempts == maxAttempts-1
	a.pick, err = h.service.failover(ctx, h.request, failed.pick.Decision, isLast)
	return a, err
}

// pick decides into an empty Pick, and waits briefly for the first snapshot of a service.
func (h *hop) pick(ctx context.Context, pick *Pick) error {
	if err := h.service.PickInto(ctx, &h.request, &pick.Endpoint, &pick.Decision, &pick.Call, h.visit); !errors.Is(err, ErrNoData) {
		return err
	}
	if err := h.awaitSnapshot(ctx); err != nil {
		return err
	}
	*pick = Pick{}
	return h.service.PickInto(ctx, &h.request, &pick.Endpoint, &pick.Decision, &pick.Call, h.visit)
}

func (h *hop) awaitSnapshot(ctx context.Context) error {
	if h.service.denial.Load() != nil {
		h.service.client.reporter.Unroutable(h.service.name)
		return h.service.noData()
	}
	ctx, cancel := context.WithTimeout(ctx, firstSnapshot)
	defer cancel()
	err := h.service.Ready(ctx)
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		h.service.client.reporter.Unroutable(h.service.name)
	}
	return err
}

// pickVariant picks an endpoint of the variant that matches, as [decide.Program.Revisit] does.
func (h *hop) pickVariant(ctx context.Context, fallback bool, matches func(variant string) bool) (pick Pick, ok bool) {
	s := h.service
	st := s.current.Load()
	res := st.program.Revisit(&h.request, fallback, matches)
	if res.Load == nil {
		return pick, false
	}
	if !s.acquire(st, &h.request, &res, h.visit) {
		return h.pickVariant(ctx, fallback, matches)
	}
	return h.pickOf(ctx, st, &res), true
}

// pickOf completes a decision whose endpoint has been acquired.
func (h *hop) pickOf(ctx context.Context, st *state, res *decide.Result) (pick Pick) {
	s, p := h.service, st.program
	if res.View.Constrained() {
		s.client.reporter.Decision(p, res, "", h.request.ID) // for the residency audit
	}
	pick = Pick{Endpoint: p.Endpoint(res.Endpoint), Call: Call{service: s, program: p, index: res.Endpoint, load: res.Load}}
	pick.Decision = decide.Decision{Kind: res.Kind, Variant: pick.Endpoint.Variant, Reason: res.Reason, ConfigVersion: p.Version(), Stale: st.stale}
	if s.client.opts.Observer != nil {
		pick.ended = s.observe(ctx, p, *res, h.request.Unit, &pick.Endpoint, &pick.Decision)
	}
	return pick
}
