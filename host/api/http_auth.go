package api

import (
	"context"
	"errors"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/host/internal/access"
	"github.com/dodona-project/dodona/host/pool/rest"
	"github.com/dodona-project/dodona/host/refusal"
)

const bearerChallenge = `Bearer realm="dona"`

// tokenLookups limits the store reads that one address can cause with unknown tokens.
var tokenLookups = Rule{Rate: 50, Burst: 500}

var errNoCredential = status.Error(codes.Unauthenticated, "an API token or a client certificate from the host's trust domain is required")

func remoteAddress(r *http.Request) string {
	address, _, _ := net.SplitHostPort(r.RemoteAddr)
	return address
}

// authenticate identifies the sender of an HTTP request. An API token takes precedence
// over a certificate. A host with mTLS accepts tokens only over TLS.
func (g *guard) authenticate(r *http.Request) (c client, err error) {
	c.address = remoteAddress(r)
	scheme, text, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	text = strings.TrimSpace(text)
	switch {
	case r.TLS == nil && g.anonymous() == nil:
		err = errNoCredential
	case strings.EqualFold(scheme, "Bearer") && access.IsToken(text):
		c.caller, err = g.tokenCaller(r.Context(), text, c.address)
	case g.anonymous() != nil:
		c.caller = g.anonymous()
	case len(r.TLS.PeerCertificates) == 0:
		err = errNoCredential
	default:
		c.caller, err = g.certificateCaller(r)
	}
	return c, err
}

// certificateCaller verifies the chain again, because a connection can outlive it.
func (g *guard) certificateCaller(r *http.Request) (*caller, error) {
	peer, err := g.door.verify(r.TLS.PeerCertificates, time.Now())
	if err != nil {
		return nil, err
	}
	c, err := resolve(peer, g.door.domain, g.door.roles)
	if err != nil {
		return nil, status.Error(codes.Unauthenticated, err.Error())
	}
	c.leaf = r.TLS.PeerCertificates[0]
	return c, nil
}

func (g *guard) tokenCaller(ctx context.Context, text, address string) (*caller, error) {
	ctx, cancel := context.WithTimeout(ctx, unaryCap)
	defer cancel()
	token, err := g.tokens.Verify(ctx, text, func() error {
		if wait := g.lookups.take("", address, tokenLookups); wait > 0 {
			return tooOften(tokenLookups, wait)
		}
		return nil
	})
	switch {
	case errors.Is(err, access.ErrInvalidToken):
		return nil, status.Error(codes.Unauthenticated, err.Error())
	case err != nil:
		return nil, answer(g.log, "verify an API token", err)
	}
	return &caller{actor: "apitoken:" + token.Name + "/" + token.Id, roles: []Role{Role(token.Role)}, scope: token.Services, token: true}, nil
}

// watchCredential returns a context that is cancelled when the request ends or its
// credential stops being valid.
func (g *guard) watchCredential(r *http.Request) context.Context {
	gone, cancel := context.WithCancelCause(r.Context())
	r = r.Clone(gone) // the handler modifies the original's headers
	go func() {
		defer cancel(nil)
		tick := time.NewTicker(access.Recheck)
		defer tick.Stop()
		for {
			select {
			case <-gone.Done():
				return
			case <-tick.C:
				if _, err := g.authenticate(r); err != nil {
					cancel(err)
				}
			}
		}
	}()
	return gone
}

// ProtectMetrics admits only admins and viewers, because metrics describe every
// service. Load shedding does not apply.
func (e *Edge) ProtectMetrics(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch c, err := e.guard.authenticate(r); {
		case status.Code(err) == codes.Unauthenticated:
			w.Header().Set("Connection", "close")
			w.Header().Set("WWW-Authenticate", bearerChallenge)
			http.Error(w, status.Convert(err).Message(), http.StatusUnauthorized)
		case err != nil:
			http.Error(w, status.Convert(err).Message(), http.StatusServiceUnavailable)
		case !c.may([]Role{Admin, Viewer}):
			http.Error(w, "only admins and viewers may read metrics; use a viewer token", http.StatusForbidden)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// AdmitREST implements [rest.Options.Admit]. Extraction tokens are recognized only
// here, which confines them to the /v1 routes.
func (e *Edge) AdmitREST(r *http.Request, method, tokenActor string, call func(ctx context.Context, actor string) error) error {
	g := e.guard
	c, err := g.authenticate(r)
	switch {
	case err == nil && c.may(admins):
	case tokenActor != "":
		c.caller = &caller{actor: tokenActor, roles: admins}
	case err != nil:
		return restError(g.reject(method, err))
	case !c.may(operators):
		return restError(g.reject(method, errNoCredential))
	}
	var failed error
	err = g.serve(r.Context(), c, method, false, nil, func(ctx context.Context, _ int) error {
		failed = call(ctx, c.actor)
		return answer(hclog.NewNullLogger(), method, failed) // for the metrics; package rest logs it
	})
	if failed != nil {
		return failed
	}
	return restError(err)
}

// restError converts an admission status to the errors that package rest renders.
func restError(err error) error {
	s := status.Convert(err)
	if s.Code() == codes.Unauthenticated {
		return rest.ErrUnauthenticated
	}
	for kind, code := range codeOf {
		if code == s.Code() {
			return &refusal.Error{Kind: kind, Text: s.Message()}
		}
	}
	return err
}
