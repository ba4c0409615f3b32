// Package hop makes one HTTP call to a service: it picks an endpoint, sends the request with failover,
// tracks the upload and the response, and reports the outcome with its sample. [NewTransport] uses it
// for an application's requests. A proxy sets [Hooks], to choose endpoints and observe attempts.
package hop

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/hop/purpose"
	"github.com/dodona-project/dodona/internal/client/hop/reqkind"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

const (
	maxAttempts = 3
	maxRefused  = 16 // refused connections that do not count toward maxAttempts
)

// Hop is one HTTP request on its way to a service. Only Service is required.
type Hop struct {
	Service  *Service
	Request  decide.Request
	Timeout  time.Duration             // upstream timeout; 0 = none
	Failure  func(*http.Response) bool // nil = default classification
	Inbound  http.ResponseWriter       // set when proxying for an outside client
	Hooks    Hooks                     // nil = none
	Affinity client.Affinity           // nil = none; failover ignores it

	ServiceTimeout, NoUploadTimeout bool // as in dona.IngressConfig
	DetectScripts                   bool // set Exchange.IsScript also while calls are not sampled

	sent        bool              // an attempt has begun
	copied      bool              // the old version has had a copy
	ReadOnly    bool              // the response is from an old version, which must not get the caller's writes
	Test        *donav1.RouteTest // that has moved or copied the request
	graphQLBody []byte            // kept while calls are sampled, because it names the operation

	// The state of the latest attempt.
	Purpose   purpose.Purpose
	exhausted bool // it failed because the caller lacks a resource, or cannot use the endpoint's protocol
	Endpoint  decide.Endpoint
	attempts  int
}

// Send forwards the request, and may be called again to repeat it. first is the pick for the first
// attempt, which Send ends; nil = Send picks.
//
// A request that fails in the caller counts against no endpoint, so it is reported as unroutable.
func (h *Hop) Send(base http.RoundTripper, req *http.Request, first *client.Pick) (*http.Response, error) {
	h.exhausted, h.attempts = false, 0
	resp, err := h.tryEndpoints(base, req, first)
	if h.exhausted && h.Purpose.Allows(purpose.ReportActivity) {
		h.Service.Client().Reporter().Unroutable(h.Service.Name())
	}
	return resp, err
}

// tryEndpoints tries up to maxAttempts endpoints that do not refuse the connection. The third
// attempt prefers another variant.
//
// Its frame is on the stack of every waiting request, so it holds no copy of a Pick or a Request.
func (h *Hop) tryEndpoints(base http.RoundTripper, req *http.Request, first *client.Pick) (*http.Response, error) {
	ctx, body := req.Context(), req.Body
	a := newAttempt(h, req)
	if first != nil {
		a.Pick = *first
	} else if err := h.Pick(ctx, &a.Pick); err != nil {
		closeBody(body)
		return nil, err
	}
	if h.ServiceTimeout {
		h.Timeout = cmp.Or(h.Service.Settings().Timeout, h.Timeout)
	}
	if a.Pick.Assigned.Use != client.NotSampled || h.Service.inspects() {
		var err error
		if body, err = h.keepOperation(req); err != nil {
			a.Pick.Cancel()
			return nil, err
		}
	}
	if h.Hooks != nil {
		h.Hooks.Reroute(req, &a.Pick)
	}
	if h.Purpose == purpose.Routed {
		h.tryOldVersion(req, &a.Pick)
	}
	for refused := 0; ; {
		h.Endpoint = a.Pick.Endpoint
		h.Purpose = h.Purpose.ForPick(a.Pick.Decision.Flag != "", a.Pick.Assigned.Use == client.ForComparison)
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
		if arrived, ok := body.(*ArrivedBody); ok && a.upload == nil {
			body = NewArrivedBody(arrived.data)
		} else if reqkind.HasBody(req) && !a.upload.reclaim() {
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
			if reached && h.Inbound != nil {
				return nil, err // the client gets 502 for a bad response, not 503 for the lack of a second endpoint
			}
			return nil, errors.Join(err, next)
		}
	}
}

// nextAttempt picks an endpoint that has not been tried.
func (h *Hop) nextAttempt(failed *attempt) (a *attempt, err error) {
	h.Request.Tried = append(slices.Clip(h.Request.Tried), h.Endpoint.ID) // the list is the caller's
	a = newAttempt(h, failed.Req)
	ctx, isLast := a.Req.Context(), h.attempts == maxAttempts-1
	if h.Hooks != nil {
		a.Pick, err = h.Hooks.Failover(ctx, failed.Pick.Decision, isLast)
		return a, err
	}
	a.Pick, err = h.Service.FailoverFrom(ctx, h.Request, failed.Pick.Decision, isLast)
	return a, err
}

// Pick decides into an empty Pick, and waits briefly for the first snapshot of a service.
func (h *Hop) Pick(ctx context.Context, pick *client.Pick) error {
	if err := h.Service.PickInto(ctx, &h.Request, &pick.Endpoint, &pick.Decision, &pick.Call, h.Affinity); !errors.Is(err, client.ErrNoData) {
		return err
	}
	if err := h.Service.AwaitSnapshot(ctx); err != nil {
		return err
	}
	*pick = client.Pick{}
	return h.Service.PickInto(ctx, &h.Request, &pick.Endpoint, &pick.Decision, &pick.Call, h.Affinity)
}

// PickVariant is [client.Service.PickVariant] for the hop's request.
func (h *Hop) PickVariant(ctx context.Context, fallback bool, matches func(variant string) bool) (client.Pick, bool) {
	return h.Service.PickVariant(ctx, &h.Request, h.Affinity, fallback, matches)
}

// SendCopy sends a request without a body again, in one attempt that counts only as evidence about its
// route. It ends the pick. The response of an earlier attempt may still be open.
func (h *Hop) SendCopy(base http.RoundTripper, req *http.Request, pick *client.Pick) (*http.Response, error) {
	h.Purpose, h.copied = purpose.Opinion, true
	a := newAttempt(h, req)
	a.Pick = *pick
	resp, _, err := a.send(base, req.Body)
	return resp, err
}
