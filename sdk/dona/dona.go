// Package dona is the Go SDK for applications. It discovers a service's endpoints, evaluates
// flags, picks a variant and an endpoint for each request, and reports the outcome. Decisions
// read an in-memory snapshot that a host (a control-plane server) keeps up to date; they make
// no network call. Create a [Client] with [Dial], then use:
//
//   - [Client.Transport] to call services over HTTP, or package donagrpc for gRPC;
//   - [Service.Pick] to choose an endpoint for any other protocol;
//   - [Service.Flag] to evaluate a flag, or package donaof for OpenFeature;
//   - [Client.Register] to register your own endpoint;
//   - [Client.Serve] to admit only the callers with which your service is shared, over mTLS;
//   - [Client.Ingress] to route external HTTP and gRPC requests to services.
//
// Everything is safe for concurrent use unless its documentation states otherwise.
//
// # Host failures
//
// Pass Dial the addresses of all hosts that share a store. The client starts at a random host
// and uses it for watches, registrations and reports. If that host fails, the client moves to
// another within 0.5 s. It detects an unresponsive host after 10 s if a report is pending, and
// otherwise within 40 s. Registrations move with it, and a resent report counts once.
//
// While no host is reachable, the client reconnects with jittered backoff of up to 30 s.
// Decisions use the last valid snapshot, from memory or the disk cache, and are marked stale.
// The same applies while the hosts have only older data: the client never loads an older
// snapshot than the one it has.
package dona

import (
	"errors"
	"time"

	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/internal/client/report"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/routing/plan"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// Request and decision types. Their fields and methods are documented in package [decide].
type (
	// Request holds the inputs of a decision: targeting key, attributes and allowed regions.
	Request = decide.Request
	// Attribute is a named request value for targeting rules. See [String].
	Attribute = decide.Attribute
	// Endpoint is an instance of a service.
	Endpoint = decide.Endpoint
	// Kind identifies what selected the variant, or why none was selected.
	Kind = decide.Kind
	// DeniedError means that data residency rules exclude every endpoint.
	DeniedError = decide.DeniedError
	// UnavailableError means that no endpoint is usable, for a reason other than residency.
	UnavailableError = decide.UnavailableError
)

// The kinds of decision; see [decide.Kind].
const (
	KindFlagTargeting = decide.KindFlagTargeting
	KindFlagRollout   = decide.KindFlagRollout
	KindWeight        = decide.KindWeight
	KindOnlyVariant   = decide.KindOnlyVariant
	KindDenied        = decide.KindDenied
	KindUnavailable   = decide.KindUnavailable
	KindLastResort    = decide.KindLastResort
)

// String returns a string attribute.
func String(name, value string) Attribute { return decide.String(name, value) }

// Int returns an integer attribute.
func Int(name string, value int64) Attribute { return decide.Int(name, value) }

// Float returns a floating-point attribute.
func Float(name string, value float64) Attribute { return decide.Float(name, value) }

// Bool returns a boolean attribute.
func Bool(name string, value bool) Attribute { return decide.Bool(name, value) }

// Any returns an attribute for a scalar, a slice, a map or decoded JSON; see [decide.Any].
func Any(name string, value any) Attribute { return decide.Any(name, value) }

// ErrNoData means that the service has no snapshot yet, from a host or from the disk cache.
var ErrNoData = errors.New("no data")

// ErrClosed means that the client or registration is closed.
var ErrClosed = errors.New("client is closed")

// Decision describes which variant was selected for a request, and why.
type Decision struct {
	Kind          Kind
	Variant       string        // empty when there is no endpoint
	Flag          string        // the deciding flag, or empty
	Reason        donav1.Reason // why the flag or weight applied; unspecified without a variant
	ConfigVersion uint64        // version of the snapshot that was used
	Stale         bool          // the client is not in sync with any host
}

// Pick is the endpoint selected for one request. It counts as a call in flight until you call
// Done, Abandon or Cancel. Do that on one copy only. It is not safe for concurrent use.
type Pick struct {
	Endpoint Endpoint
	Decision Decision

	service  *Service
	program  *decide.Program
	load     *plan.Load
	ended    func(Outcome, bool) // of the observer, or nil
	index    int32
	assigned assignment // it makes Pick a multiple of 16 bytes, which is copied without overlapping moves that stall
}

// Outcome is the result of a call. Rollouts and outlier ejection use it.
type Outcome struct {
	Success bool // false counts against the endpoint and its variant
	// Latency is the call's duration, reported with a resolution of about 3%; 0 = not measured.
	// Without it, the peak-ewma strategy behaves like least-connections.
	Latency time.Duration
	// Code is the gRPC or HTTP status as text ("OK", "503"), at most 32 bytes.
	Code string
}

// Done ends the call and queues its outcome for the host. It never blocks, and does nothing if
// the pick has already ended.
func (p *Pick) Done(o Outcome) { p.done(o, "", p.sample("")) }

func (p *Pick) done(o Outcome, route string, sample report.Sample) {
	if p.load == nil {
		return
	}
	p.program.Observe(p.index, o.Latency, o.Success)
	if o.Success {
		p.load.ResetFailures()
	} else {
		p.service.noteFailure(p.program, p.index)
	}
	if guard := p.service.guard.Load(); guard != nil {
		guard.observe(p.service, p.Endpoint.Variant, o.Success)
	}
	outcome := report.Outcome{Success: o.Success, Latency: o.Latency, Code: o.Code, Route: route}
	if reporter := p.service.client.reporter; sample.Selected {
		reporter.Sampled(p.program, p.index, outcome, sample)
	} else {
		reporter.Outcome(p.program, p.index, outcome)
	}
	p.load.End() // only now, so that Close finds the call either recorded or in flight
	p.load = nil
	if p.ended != nil {
		p.ended(o, true)
	}
}

// Abandon ends a call that the caller cancelled after waiting for the endpoint. It is
// neither a success nor a failure, but a rollout counts it as a failure if the wait was
// unusually long. Report an expired deadline with Done, as a failure.
func (p *Pick) Abandon(waited time.Duration) {
	p.reportUncounted(inflight.Result{Class: inflight.Abandoned, Latency: waited}, false, p.sample(""))
	p.abandon(waited)
}

func (p *Pick) abandon(waited time.Duration) {
	if p.load != nil {
		if p.program.LastResort(p.index) {
			p.load.AddFailure() // otherwise a frozen last resort is never passed over
		}
		p.service.client.reporter.Abandoned(p.program, p.index, waited)
		p.Cancel()
	}
}

// reportUncounted sends the sample of a call that has no outcome in the statistics, unless the
// pick has ended. It reports whether the hosts count that sample as the call.
func (p *Pick) reportUncounted(r inflight.Result, success bool, sample report.Sample) (isCall bool) {
	if p.load == nil || !sample.Selected || r.Class == inflight.Unreported {
		return false
	}
	if r.Class == inflight.Abandoned {
		r.Code = classify.Abandoned
	}
	if s := p.service; s.ingress.Load().watch != nil { // otherwise the hosts evaluate no samples
		sample.Uncounted = true
		isCall = s.client.reporter.Sampled(p.program, p.index, report.Outcome{Success: success, Latency: r.Latency, Code: r.Code}, sample)
	}
	return isCall && r.Class != inflight.Abandoned
}

// discard ends a pick whose request was sent, but whose outcome says nothing about its variant. It
// still counts for residency.
func (p *Pick) discard() {
	if p.load != nil && p.service.calls.Audited() {
		p.service.client.reporter.Uncounted(p.program, p.index)
	}
	p.Cancel()
}

// report ends the pick of a tracked call.
func (p *Pick) report(r inflight.Result, sample report.Sample) {
	switch r.Class {
	case inflight.Unreported:
		p.discard()
	case inflight.Abandoned:
		p.abandon(r.Latency)
	default:
		p.done(Outcome{Success: r.Class == inflight.Succeeded, Latency: r.Latency, Code: r.Code}, r.Route, sample)
	}
}

func init() {
	inflight.SetOf = func(service any) *inflight.Set { return &service.(*Service).calls }
	inflight.Report = func(pick any, r inflight.Result) {
		p := pick.(*Pick)
		sample := p.sample(r.Route)
		if r.Class == inflight.Abandoned {
			p.reportUncounted(r, false, sample)
		}
		p.report(r, sample)
	}
	inflight.LastResorts = func(service any) []inflight.LastResort { return service.(*Service).lastResorts() }
}

// Cancel ends a pick whose request was never sent. No outcome is reported.
func (p *Pick) Cancel() {
	if p.load != nil {
		p.load.End()
		p.load = nil
		if p.ended != nil {
			p.ended(Outcome{}, false)
		}
	}
}
