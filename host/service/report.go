package service

import (
	"context"
	"crypto/sha256"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/callers"
	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/host/refusal"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A CallCounter adds reported calls to the windows that rollouts are judged by.
type CallCounter interface {
	Report(tx store.Tx, service string, calls []*donav1.CallOutcome, wall time.Time) error
}

// Reports takes what clients report: each batch once, each item checked on its
// own, audits durable before the answer. Safe for concurrent use.
type Reports struct {
	// Observe is called for each service of a counted report. Optional; set it before the first.
	Observe func(callers.Report)

	plane      *Plane
	counter    CallCounter
	rollouts   rolloutCounter   // counter, if it is one
	wall       func() time.Time // judges the items' times
	dropped    *prometheus.CounterVec
	typeErrors *prometheus.CounterVec
	*reportQueue
}

// Why an item was dropped, as the metric says it.
const (
	dropTime  = "time" // of a client whose clock is off, or that reports late
	dropOther = "other"
)

// NewReports returns the way in for reports. reg may be nil.
func NewReports(plane *Plane, counter CallCounter, wall func() time.Time, reg prometheus.Registerer) *Reports {
	dropped := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "dona_report_items_dropped_total",
		Help: "Report items dropped, by reason: time (timestamp over 5 s ahead of this host or 5 min behind) or other.",
	}, []string{"reason"})
	for _, reason := range []string{dropTime, dropOther} {
		dropped.WithLabelValues(reason)
	}
	typeErrors := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "dona_flag_type_errors_total",
		Help: "Reported flag evaluations with an attribute that a rule could not use. dona flag list shows the flags.",
	}, []string{"service"})
	if reg != nil {
		reg.MustRegister(dropped, typeErrors)
	}
	rollouts, _ := counter.(rolloutCounter)
	return &Reports{plane: plane, counter: counter, rollouts: rollouts, wall: wall, dropped: dropped, typeErrors: typeErrors, reportQueue: newReportQueue()}
}

// Reporter is who sends reports.
type Reporter struct {
	Actor   string // as audit entries name it
	Service string // the one it belongs to; empty = it may report of any
}

// Name tells apart what reporters of several services call by one id; an empty id has
// no name.
func (r Reporter) Name(id string) string {
	if r.Service == "" || id == "" {
		return id
	}
	return r.Service + "/" + id
}

// owns reports whether the reporter may report about a service however it is shared.
func (r Reporter) owns(service string) bool { return r.Service == "" || r.Service == service }

// CheckBatch says what is wrong with a batch as a whole. What is wrong with an
// item only drops that item.
func CheckBatch(b *donav1.StatsBatch) error {
	if n := len(b.Calls) + len(b.Exposures) + len(b.Audits) + len(b.Applied) + len(b.Abandoned) + len(b.Open); n > limits.StatsItems {
		return refusal.Field("calls", "and the other lists have %d items: the limit is %d per batch", n, limits.StatsItems)
	}
	if n := len(b.FlagUses); n > limits.StatsItems {
		return refusal.Field("flag_uses", "has %d items: the limit is %d per batch", n, limits.StatsItems)
	}
	if n := len(b.RoutingProblems); n > limits.StatsItems {
		return refusal.Field("routing_problems", "has %d items: the limit is %d per batch", n, limits.StatsItems)
	}
	if err := refusal.Check("caller_zone", limits.OptionalName(b.CallerZone)); err != nil {
		return err
	}
	if b.Sequence == 0 {
		if len(b.Exposures)+len(b.Audits)+len(b.Applied)+len(b.Open) > 0 {
			return refusal.Field("sequence", "is 0: a batch without a sequence number may contain only calls")
		}
		if b.ReporterId == "" {
			return nil
		}
	}
	return refusal.Check("reporter_id", limits.ID(b.ReporterId))
}

// Take counts a batch and returns the acknowledgement, and those of its applied
// versions that hold (none for a replay). Items about a service that is shared with
// others than the reporter's are dropped. Refusals: Invalid, AlreadyExists (same
// sequence, other content), Aborted (an older sequence), Exhausted (overload).
// The caller must not modify the batch's items afterwards.
func (r *Reports) Take(ctx context.Context, by Reporter, b *donav1.StatsBatch) (ack *donav1.ReportAck, applied []*donav1.AppliedConfig, err error) {
	if err := CheckBatch(b); err != nil {
		return nil, nil, err
	}
	digest, err := batchDigest(b)
	if err != nil {
		return nil, nil, err
	}
	one := &report{by: by, id: b.ReporterId, sequence: b.Sequence, digest: digest, items: splitBatch(b, r.wall()),
		size: reportOverhead, durability: store.Soft, done: make(chan struct{})}
	if len(b.Audits)+len(b.Exposures) > 0 {
		one.durability = store.Hard
	}
	for _, items := range one.items {
		items.calls, items.abandoned = attributed(items.calls, by), attributed(items.abandoned, by)
		items.zone = b.CallerZone
		one.size += r.cost(items)
		one.urgent = one.urgent || r.measured(items.service)
	}
	queued, err := r.admit(one)
	if err != nil {
		return nil, nil, err
	}
	if queued {
		select {
		case <-one.done:
		case <-ctx.Done():
			return nil, nil, ctx.Err() // it may still commit; the retry is then a replay
		}
	} else {
		r.commit(ctx, []*report{one}, false)
	}
	if one.result.err != nil {
		return nil, nil, one.result.err
	}
	ack = &donav1.ReportAck{AcceptedSequence: b.Sequence, Dropped: one.result.dropped, ExposureCounts: true}
	for _, seen := range one.result.seen {
		if r.Observe != nil {
			r.Observe(seen)
		}
		if r.measured(seen.Service) && (seen.Ignored || one.result.offTime > 0 || r.unattended(seen.Service)) {
			ack.UnattendedServices = append(ack.UnattendedServices, seen.Service)
		}
	}
	return ack, one.result.applied, nil
}

// The costs of an empty report and of an audit entry, in items.
const (
	reportOverhead = 16
	entryCost      = 32
)

// cost estimates the store work for items. Until a service's policy has been read, it
// assumes an entry for every group of decisions.
func (r *Reports) cost(items *serviceItems) int {
	_, summarized := r.summarized.Load(items.service)
	return int(items.total) + entryCost*len(items.entryGroups(!summarized))
}

// report is a batch on its way to the store.
type report struct {
	by         Reporter
	id         string
	sequence   uint64
	digest     [sha256.Size]byte
	items      []*serviceItems
	size       int  // in items
	urgent     bool // a running rollout depends on it
	durability store.Durability

	result reportResult
	done   chan struct{} // closed when result is final
}

type reportResult struct {
	err     error
	replay  bool
	dropped uint32
	offTime uint32 // of dropped, those with an invalid timestamp
	applied []*donav1.AppliedConfig
	seen    []callers.Report
}

// commit counts reports of equal durability in one transaction and finishes them.
func (r *Reports) commit(ctx context.Context, group []*report, grouped bool) {
	var t *reportTx
	var txErr error
	update := func(priority store.Priority, storeFull bool) error {
		return r.plane.store.Update(store.WithPriority(ctx, priority), group[0].durability, func(tx store.Tx) error {
			t = &reportTx{Reports: r, tx: tx, grouped: grouped, storeFull: storeFull, services: map[string]*reportedService{}}
			txErr = t.run(group)
			return txErr
		})
	}
	err := update(store.Bulk, false)
	if errors.Is(err, store.ErrBusy) && slices.ContainsFunc(group, func(one *report) bool { return one.urgent }) {
		err = update(store.Normal, false)
	}
	// A bad canary is rolled back only if its calls are counted, and counters need
	// almost no new space.
	for _, priority := range []store.Priority{store.Normal, store.Critical} {
		if errors.Is(err, store.ErrFull) && !errors.Is(err, store.ErrUnknown) {
			err = update(priority, true)
		}
	}
	if len(group) > 1 && txErr != nil && errors.Is(err, txErr) {
		// One report, or the size of the group, must not fail the others.
		r.commit(ctx, group[:len(group)/2], grouped)
		r.commit(ctx, group[len(group)/2:], grouped)
		return
	}
	if errors.Is(err, store.ErrBusy) {
		err = errOverloaded()
	}
	if err == nil {
		for name, s := range t.services {
			r.bufferStats(name, s.stats)
			if s.typeErrors > 0 {
				r.typeErrors.WithLabelValues(name).Add(float64(s.typeErrors))
			}
		}
	}
	for _, one := range group {
		if result := &one.result; err != nil {
			result.err = err
		} else if result.dropped > 0 && !result.replay {
			r.dropped.WithLabelValues(dropTime).Add(float64(result.offTime))
			r.dropped.WithLabelValues(dropOther).Add(float64(result.dropped - result.offTime))
		}
	}
	r.finish(group)
}

var digestBuffers = sync.Pool{New: func() any { return new([]byte) }}

// batchDigest is the SHA-256 of the batch without its sequence.
func batchDigest(b *donav1.StatsBatch) (digest [sha256.Size]byte, err error) {
	bare := &donav1.StatsBatch{Calls: b.Calls, Exposures: b.Exposures, Audits: b.Audits, ReporterId: b.ReporterId, Applied: b.Applied,
		Abandoned: b.Abandoned, Open: b.Open}
	buffer := digestBuffers.Get().(*[]byte)
	defer digestBuffers.Put(buffer)
	*buffer, err = proto.MarshalOptions{Deterministic: true}.MarshalAppend((*buffer)[:0], bare)
	return sha256.Sum256(*buffer), err
}
