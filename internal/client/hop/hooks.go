package hop

import (
	"context"
	"net/http"
	"net/netip"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/hop/purpose"
	"github.com/dodona-project/dodona/internal/client/hop/reqkind"
	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/internal/client/report"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// Hooks is what a proxy adds to a [Hop]. Its methods run on the request path, and must not keep an [Exchange].
type Hooks interface {
	Chooser
	Observer
	Caller
}

// A Chooser selects the endpoints of attempts.
type Chooser interface {
	// Reroute may cancel and replace the pick for the first attempt.
	Reroute(req *http.Request, first *client.Pick)
	// Failover picks for a further attempt, usually with [client.Service.FailoverFrom].
	Failover(ctx context.Context, from decide.Decision, isLast bool) (client.Pick, error)
}

// An Observer follows each attempt. Its methods are listed in the order of their calls.
type Observer interface {
	// Responded is called when the response's headers have arrived.
	Responded(e *Exchange)
	// Excused reports whether the exchange must not be remembered as a failure of its variant.
	Excused(e *Exchange) bool
	// Learn gets a sample of the responses other than gRPC, if the service rehearses.
	Learn(e *Exchange, success bool)
	// Describe completes a selected sample. A pointer would make every attempt allocate.
	Describe(e *Exchange, s report.Sample) report.Sample
	// Report ends the pick of an attempt whose outcome may count, usually with [client.Call.ReportSample].
	Report(e *Exchange, result inflight.Result, s report.Sample)
}

// A Caller describes the outside client for which a request is sent.
type Caller interface {
	// Anonymous reports whether it brought no unit of its own.
	Anonymous() bool
	// Network returns the addresses that it can use, or the zero Prefix.
	Network(req *http.Request) netip.Prefix
	// HasVisited reports whether the request proves an earlier one to the service.
	HasVisited() bool
	// WasServedBy reports whether the request proves that a variant has served it.
	WasServedBy(variant string) bool
}

// Exchange is the part of an attempt that an [Observer] sees.
type Exchange struct {
	Req     *http.Request  // as the caller made it
	Resp    *http.Response // nil until there is one
	Pick    client.Pick
	Purpose purpose.Purpose

	IsDocument bool // the response is HTML that may refer to other files; set only while calls are sampled
	IsScript   bool // the response has the media type of HTML, but runs as a script
	CacheMiss  bool // the response asks for a persisted GraphQL query, so it is neither success nor failure

	method string // the path of a gRPC or gRPC-Web request
	status inflight.Status
}

// IsGRPC reports whether the request is a call of a gRPC or gRPC-Web method.
func (e *Exchange) IsGRPC() bool { return e.method != "" }

// Kind classifies the request.
func (e *Exchange) Kind() reqkind.Kind {
	k := reqkind.Of(e.Req)
	k.IsScript = e.IsScript
	return k
}

func (a *attempt) excused() bool { return a.hop.Hooks != nil && a.hop.Hooks.Excused(&a.Exchange) }
