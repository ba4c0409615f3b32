package rollout

import (
	"errors"
	"slices"
	"strings"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store"
)

// Sample holds the calls of both variants over the same period. Nil is empty.
type Sample struct{ Canary, Stable *statev1.Histogram }

func (s Sample) rates(of func(*statev1.Histogram) rate) rates {
	return rates{of(s.Canary), of(s.Stable)}
}

// Traffic is what clients reported during the current step.
type Traffic struct {
	Step Sample // calls that started in this step
	Late Sample // calls that started in an earlier step and ended in this one
	// Calls that ended in the last 3, 10 and 60 seconds of the step.
	Last3, Last10, Last60 Sample

	earlierStable              *statev1.Histogram
	canaryOpen, stableOpen     openCalls
	canaryRecent, stableRecent outcomes
	callers                    []*statev1.CallerCounts // of the canary
	routes                     []*statev1.RouteCounts
	warmupLeft                 time.Duration // 0 before and after the warm-up
}

// quiet reports whether the canary has had no recent call and has no open stream.
func (t Traffic) quiet() bool {
	return t.Last10.Canary != nil && t.Last10.Canary.GetRequests() == 0 && t.canaryOpen.streams() == 0
}

func failures(h *statev1.Histogram) rate { return rate{h.GetErrors(), h.GetRequests()} }

// counts returns the canary's counts for status and audit. They include late
// calls if any of those failed, since only then can they affect the verdict.
func (e Evidence) counts() Counts {
	late := e.Traffic.Late.Canary
	if late.GetErrors() == 0 {
		return e.Counts
	}
	return Counts{Requests: e.Counts.Requests + late.GetRequests(), Errors: e.Counts.Errors + late.GetErrors()}
}

// openCalls are the calls of one variant that are still in flight.
type openCalls []*donav1.OpenCalls

func (o openCalls) streams() (n uint64) {
	for _, c := range o {
		if c.GetStreaming() {
			n += uint64(c.GetCount())
		}
	}
	return n
}

// waiting counts the calls that have waited for the endpoint for at least d.
func (o openCalls) waiting(d time.Duration) (n uint64) {
	for _, c := range o {
		if !c.GetStreaming() && c.GetWaitingMs() >= uint64(max(0, d.Milliseconds())) {
			n += uint64(c.GetCount())
		}
	}
	return n
}

const (
	openReportTTL = 10 * time.Second
	// maxOpenEntries bounds the record. The least recent reporters are dropped first.
	maxOpenEntries = 2048
)

func openKey(service string) string { return "svc/" + service + "/open" }

// loadOptional reads a record that reports rebuild. A corrupt one reads as empty,
// so that it cannot block a rollback.
func loadOptional(tx store.ReadTx, key string, m proto.Message) error {
	_, err := store.Load(tx, key, m)
	if errors.Is(err, store.ErrDamaged) {
		proto.Reset(m)
		return nil
	}
	return err
}

func loadOpen(tx store.ReadTx, service string) ([]*statev1.OpenReport, error) {
	var open statev1.OpenReports
	err := loadOptional(tx, openKey(service), &open)
	oldest := toMS(tx.Now().Add(-openReportTTL))
	return slices.DeleteFunc(open.Reports, func(r *statev1.OpenReport) bool { return r.GetReceivedMs() < oldest }), err
}

// ReportOpen replaces one reporter's calls in flight to a service. They are kept
// only while a rollout step is running.
func (c *Controller) ReportOpen(tx store.Tx, service, reporter string, calls []*donav1.OpenCalls) error {
	var r statev1.Rollout
	if _, err := store.Load(tx, recordKey(service), &r); err != nil || !running(&r) {
		return err
	}
	reports, err := loadOpen(tx, service)
	if err != nil {
		return err
	}
	own := &statev1.OpenReport{Reporter: reporter, ReceivedMs: toMS(tx.Now())}
	for _, call := range calls {
		if v := call.GetVariant(); call.GetCount() > 0 && (v == r.GetSpec().GetCanaryVariant() || v == r.GetSpec().GetStableVariant()) {
			own.Calls = append(own.Calls, &donav1.OpenCalls{Variant: v, Count: call.GetCount(), Streaming: call.GetStreaming(), WaitingMs: call.GetWaitingMs()})
		}
	}
	if spec := r.GetSpec(); spec.GetWarmupSeconds() > 0 && slices.ContainsFunc(own.Calls, func(o *donav1.OpenCalls) bool { return o.Variant == spec.GetCanaryVariant() }) {
		counts, err := loadCounts(tx, service, &r)
		if err == nil && startWarmup(counts, spec, c.o.WallClock()) {
			err = store.Save(tx, countsKey(service), counts)
		}
		if err != nil {
			return err
		}
	}
	var kept statev1.OpenReports
	entries := len(own.Calls)
	if entries > 0 {
		kept.Reports = append(kept.Reports, own)
	}
	for _, other := range reports {
		if other.GetReporter() != reporter && entries < maxOpenEntries {
			kept.Reports = append(kept.Reports, other)
			entries += len(other.GetCalls())
		}
	}
	if len(kept.Reports) == 0 {
		return tx.Delete(openKey(service))
	}
	return store.Save(tx, openKey(service), &kept)
}

// loadTraffic reads the evidence of the record's current step.
func loadTraffic(tx store.ReadTx, service string, r *statev1.Rollout, counts *statev1.StepCounts, wall time.Time) (Traffic, error) {
	t := Traffic{
		Step:          Sample{counts.GetCanary(), counts.GetStable()},
		Late:          Sample{counts.GetLateCanary(), counts.GetLateStable()},
		earlierStable: counts.GetEarlierStable(),
		callers:       counts.GetCallers(),
		routes:        counts.GetRoutes(),
	}
	sinceWarmup := wall.UnixMilli() - counts.GetWarmupEndUnixMs()
	t.warmupLeft = millis(uint64(max(0, -sinceWarmup)))
	canary, stable := r.GetSpec().GetCanaryVariant(), r.GetSpec().GetStableVariant()
	if _, err := tx.GetMany(windowKey(service, canary), windowKey(service, stable), openKey(service)); err != nil {
		return t, err // prefetch, for one round trip
	}
	var canaryWindow, stableWindow statev1.Window
	if err := loadOptional(tx, windowKey(service, canary), &canaryWindow); err != nil {
		return t, err
	}
	if err := loadOptional(tx, windowKey(service, stable), &stableWindow); err != nil {
		return t, err
	}
	last := func(seconds int64) Sample {
		after := max(wall.Unix()-seconds, r.GetStepStartedUnixMs()/1000, counts.GetWarmupEndUnixMs()/1000)
		return Sample{sumAfter(&canaryWindow, after), sumAfter(&stableWindow, after)}
	}
	t.Last3, t.Last10, t.Last60 = last(3), last(10), last(windowSeconds)
	t.canaryRecent = outcomesAfter(&canaryWindow, wall.Unix()-windowSeconds)
	t.stableRecent = outcomesAfter(&stableWindow, wall.Unix()-windowSeconds)

	reports, err := loadOpen(tx, service)
	// A call from before the rollout may belong to a previous build of the canary.
	age := uint64(max(0, toMS(tx.Now())-r.GetCreatedMs()))
	for _, report := range reports {
		for _, call := range report.GetCalls() {
			switch {
			case call.GetVariant() == stable:
				t.stableOpen = append(t.stableOpen, call)
			case call.GetVariant() == canary && call.GetWaitingMs() <= age:
				call.WaitingMs = min(call.WaitingMs, uint64(max(0, sinceWarmup)))
				t.canaryOpen = append(t.canaryOpen, call)
				if caller, _, named := strings.Cut(report.GetReporter(), "/"); named && !call.GetStreaming() {
					t.callers = addCaller(t.callers, &statev1.CallerCounts{Caller: caller, Unanswered: uint64(call.GetCount())})
				}
			}
		}
	}
	return t, err
}
