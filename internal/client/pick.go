package client

import (
	"errors"
	"time"

	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/internal/client/report"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/routing/plan"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// ErrNoData means that the service has no snapshot yet, from a host or from the disk cache.
var ErrNoData = errors.New("no data")

// ErrClosed means that the client or registration is closed.
var ErrClosed = errors.New("client is closed")

// Pick is the endpoint selected for one request. See dona.Pick.
type Pick struct {
	Endpoint decide.Endpoint
	Decision decide.Decision
	Call
}

// Call is the state of a pick until its outcome is reported. It is a type of its own so that
// dona.Pick can contain it.
type Call struct {
	service  *Service
	program  *decide.Program
	load     *plan.Load
	ended    func(decide.Outcome, bool) // of the observer, or nil
	index    int32
	Assigned Assignment // it makes Pick a multiple of 16 bytes, which is copied without overlapping moves that stall
}

// Done implements dona.Pick.Done, which documents it.
func (p *Call) Done(o decide.Outcome) {
	if p.Assigned.Use == NotSampled { // the usual case, which saves copying a sample twice
		p.done(o, "", report.Sample{})
		return
	}
	p.done(o, "", p.Sample(""))
}

func (p *Call) done(o decide.Outcome, route string, sample report.Sample) {
	if p.load == nil {
		return
	}
	p.program.Observe(p.index, o.Latency, o.Success)
	if o.Success {
		p.load.ResetFailures()
		if isUnlisted := int(p.index) >= p.program.Endpoints(); isUnlisted {
			p.service.silence.connected(p.program.Endpoint(p.index))
		}
	} else {
		p.service.noteFailure(p.program, p.index)
	}
	if guard := p.service.guard.Load(); guard != nil {
		guard.observe(p.service, p.program.Endpoint(p.index).Variant, o.Success)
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

// Abandon implements dona.Pick.Abandon, which documents it.
func (p *Call) Abandon(waited time.Duration) {
	p.ReportUncounted(inflight.Result{Class: inflight.Abandoned, Latency: waited}, false, p.Sample(""))
	p.abandon(waited)
}

func (p *Call) abandon(waited time.Duration) {
	if p.load != nil {
		if p.program.LastResort(p.index) {
			p.load.AddFailure() // otherwise a frozen last resort is never passed over
		}
		p.service.client.reporter.Abandoned(p.program, p.index, waited)
		p.Cancel()
	}
}

// ReportUncounted sends the sample of a call that has no outcome in the statistics, unless the
// pick has ended. It reports whether the hosts count that sample as the call.
func (p *Call) ReportUncounted(r inflight.Result, success bool, sample report.Sample) (isCall bool) {
	if p.load == nil || !sample.Selected || r.Class == inflight.Unreported {
		return false
	}
	if r.Class == inflight.Abandoned {
		r.Code = classify.Abandoned
	}
	if s := p.service; s.Settings().Watch != nil { // otherwise the hosts evaluate no samples
		sample.Uncounted = true
		isCall = s.client.reporter.Sampled(p.program, p.index, report.Outcome{Success: success, Latency: r.Latency, Code: r.Code}, sample)
	}
	return isCall && r.Class != inflight.Abandoned
}

// Discard ends a pick whose request was sent, but whose outcome says nothing about its variant. It
// still counts for residency.
func (p *Call) Discard() {
	if p.load != nil && p.service.calls.Audited() {
		p.service.client.reporter.Uncounted(p.program, p.index)
	}
	p.Cancel()
}

// ReportSample is Report with a sample that the caller has made.
func (p *Call) ReportSample(r inflight.Result, sample report.Sample) {
	switch r.Class {
	case inflight.Unreported:
		p.Discard()
	case inflight.Abandoned:
		p.abandon(r.Latency)
	default:
		p.done(decide.Outcome{Success: r.Class == inflight.Succeeded, Latency: r.Latency, Code: r.Code}, r.Route, sample)
	}
}

// Report ends the pick of a call that an [inflight.Set] tracks.
func (p *Call) Report(r inflight.Result) {
	sample := p.Sample(r.Route)
	if r.Class == inflight.Abandoned {
		p.ReportUncounted(r, false, sample)
	}
	p.ReportSample(r, sample)
}

// Cancel ends a pick whose request was never sent. No outcome is reported.
func (p *Call) Cancel() {
	if p.load != nil {
		p.load.End()
		p.load = nil
		if p.ended != nil {
			p.ended(decide.Outcome{}, false)
		}
	}
}

// Version returns that of the snapshot by which the endpoint was picked.
func (p *Call) Version() uint64 { return p.program.Version() }

// UnderAnalysis reports whether the endpoint belongs to a canary.
func (p *Call) UnderAnalysis() bool { return p.program.UnderAnalysis(p.index) }

// Unreachable records that no connection to the endpoint could be made. The pick may have ended.
func (p *Call) Unreachable(refused bool) {
	p.program.Unreachable(p.index, refused || p.service.silence.failed(p.program.Endpoint(p.index)))
}
