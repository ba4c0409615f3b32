// Package callcounts counts the calls that clients report: in a rolling window for each variant, for
// the current step of a rollout, for its comparison, and by route and client. It stores and
// loads the counts, and packages verdict and judge evaluate them.
package callcounts

import (
	"cmp"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/release/afterpromotion"
	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/oldrecords"
	"github.com/dodona-project/dodona/internal/evidence/judge"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Rollout is a service's newest rollout.
type Rollout struct {
	Record  *statev1.Rollout // empty if there is none
	Running bool             // a step is being evaluated
	Share   uint32           // the canary's, in basis points
}

// Batch is a report of calls to one service.
type Batch struct {
	Service   string
	Calls     []*donav1.CallOutcome
	Abandoned bool      // the caller cancelled them
	Received  time.Time // by the host's wall clock
	// Locate returns nil if no boundary applies to the service. It may itself be nil.
	Locate func() (*Placement, error)

	placement  *Placement
	statuses   Statuses
	accepted   []string // differences
	notes      map[*donav1.CallSample]judge.Note
	usualPages []*statev1.UsedPage // of the running bake
}

// Usable returns a copy of the batch without the calls that are beyond the limits.
func (b Batch) Usable() Batch {
	earliest, latest := b.Received.Add(-limits.ReportBehind).UnixMilli(), b.Received.Add(limits.ReportAhead).UnixMilli()
	b.Calls = slices.DeleteFunc(slices.Clone(b.Calls), func(call *donav1.CallOutcome) bool {
		otherService := call.GetService() != b.Service && call.GetService() != ""
		offTime := call.GetUnixMs() < earliest || call.GetUnixMs() > latest
		invalid := limits.Name(call.GetVariant()) != nil || call.GetCount() > limits.CountPerItem
		return otherService || offTime || invalid
	})
	return b
}

// Add counts a batch that Usable returned.
func Add(tx store.Tx, r Rollout, b Batch) error {
	spec := r.Record.GetSpec()
	promoted := records.Promoted(r.Record) && !b.Abandoned
	hasStandby := spec.GetAuto() || spec.GetStandbySeconds() > 0
	evaluated := hasStandby || afterpromotion.Selected(spec)
	watched := promoted && evaluated || r.Record.GetVerifyAfterUnix() != 0
	if r.Running || watched {
		b.statuses = StatusesOf(spec)
	}
	sampled := slices.ContainsFunc(b.Calls, func(call *donav1.CallOutcome) bool { return call.GetSample() != nil })
	var counts *statev1.StepCounts
	var err error
	if b.Locate != nil && (r.Running || sampled) {
		b.placement, err = b.Locate()
	}
	if err == nil {
		err = b.countServed(tx)
	}
	if err == nil && r.Running {
		counts, err = LoadCounts(tx, b.Service, r.Record)
	}
	if err == nil && sampled && spec != nil {
		b.accepted, err = records.AcceptedIn(tx, r.Record)
	}
	if err == nil && sampled && !b.Abandoned {
		err = b.addSamples(tx, r, counts)
	}
	if err != nil {
		return err
	}
	reported := b // addToStep replaces some calls with copies, which the placement does not know
	b.Calls = counted(b.Calls)
	if r.Running {
		if err := b.addToStep(tx, r.Record, counts); err != nil {
			return err
		}
		alike, err := reported.addAlike(tx, r.Record, counts)
		if err == nil && !b.Abandoned {
			err = cmp.Or(alike, &reported).addToComparison(tx, r, counts)
		}
		if err != nil {
			return err
		}
	}
	return b.addToWindows(tx)
}

// counted returns a copy of the calls that are part of the statistics.
func counted(calls []*donav1.CallOutcome) []*donav1.CallOutcome {
	return slices.DeleteFunc(slices.Clone(calls), func(call *donav1.CallOutcome) bool { return call.GetSample().GetUncounted() })
}

// count adds one call of the batch to a histogram.
func (b *Batch) count(h *statev1.Histogram, call *donav1.CallOutcome) {
	switch counts := call.GetLatencyCounts(); {
	case b.Abandoned:
		callstats.AddAbandoned(h, call.GetLatencyUs(), countOf(call))
	case call.GetLoadReport():
		callstats.AddUntimed(h, countOf(call), call.GetSuccess())
	case len(counts) > 0 && len(counts) == len(call.LatenciesUs):
		for i, latency := range call.LatenciesUs {
			callstats.Add(h, latency, uint64(counts[i]), b.statuses.succeeded(call))
		}
	default:
		callstats.Add(h, call.GetLatencyUs(), countOf(call), b.statuses.succeeded(call))
	}
}

func countOf(call *donav1.CallOutcome) uint64 { return uint64(max(call.GetCount(), 1)) }

// Keys lists the records of a service that have no index, for its deletion.
func Keys(service string) []string {
	return append(oldrecords.Keys(service), countsKey(service), OpenKey(service), BakeKey(service), outcomesKey(service), servedKey(service))
}
