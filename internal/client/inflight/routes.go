package inflight

import (
	"cmp"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/dodona-project/dodona/internal/routing/ingressrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	maxMethodLen = 256 // limit of CallOutcome.route
	maxServed    = 1024
)

// Routes names the calls to one service for a rollout's checks per route. Outside a
// rollout and its standby time it names none, so that reports stay small.
type Routes struct {
	canary    atomic.Pointer[donav1.VariantWeight]
	monitored atomic.Bool // the hosts want samples even without a canary

	mu     sync.RWMutex
	served map[string]bool // gRPC methods that have returned OK
}

// Update applies the weights of a new snapshot.
func (r *Routes) Update(weights []*donav1.VariantWeight) {
	var canary *donav1.VariantWeight
	if at := slices.IndexFunc(weights, (*donav1.VariantWeight).GetUnderAnalysis); at >= 0 {
		canary = weights[at]
	}
	r.canary.Store(canary)
	r.monitored.Store(len(weights) > 0 && weights[0].VisitorKey != "")
}

// InRollout reports whether the service has a canary under analysis.
func (r *Routes) InRollout() bool { return r.canary.Load() != nil }

// HTTP returns the declared route of a request, or "".
func (r *Routes) HTTP(method, path string) string {
	routes := r.canary.Load().GetRoutes()
	if len(routes) == 0 {
		return ""
	}
	return ingressrule.MatchRoute(routes, cmp.Or(method, http.MethodGet), cmp.Or(path, "/"))
}

// GRPC returns the name under which to report a gRPC call. The host matches it against the
// declared routes.
func (r *Routes) GRPC(method string) string {
	if (r.InRollout() || r.monitored.Load()) && validMethod(method) {
		return method
	}
	return r.HTTP(http.MethodPost, method)
}

func validMethod(method string) bool {
	return len(method) <= maxMethodLen && strings.HasPrefix(method, "/") &&
		!strings.ContainsFunc(method, func(c rune) bool { return c <= ' ' || c > '~' })
}

// Served reports whether an endpoint has answered a gRPC method with OK.
func (r *Routes) Served(method string) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.served[method]
}

// MarkServed records that an endpoint answered a gRPC method with OK. A full set starts
// again, and the methods in use return to it with their next call.
func (r *Routes) MarkServed(method string) {
	if r.Served(method) || !validMethod(method) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.served == nil || len(r.served) >= maxServed {
		r.served = map[string]bool{}
	}
	r.served[strings.Clone(method)] = true
}
