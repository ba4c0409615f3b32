// Package reports ingests what callers report: call outcomes, flag exposures, residency
// decisions and applied versions. A batch counts once, an invalid item is dropped alone, and
// audit counts are durable before the acknowledgement.
//
// With many callers, a host commits reports in groups, buffers statistics, and asks the
// callers of services that no rollout evaluates to report less often.
//
// Package service wraps an [Ingester] and gives it the records of services.
package reports

import (
	"context"
	"crypto/sha256"
	"errors"
	"hash/maphash"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/callerhealth"
	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/replication"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Options are the dependencies of an Ingester.
type Options struct {
	Store    store.Store
	Audit    *audit.Log
	Host     string // this host's actor in audit entries
	Services Services
	Counter  CallCounter
	Wall     func() time.Time          // the clock that timestamps are validated against
	Observe  func(callerhealth.Report) // called for each service of a counted report
	Metrics  prometheus.Registerer     // optional
}

// An Ingester counts reports. It is safe for concurrent use.
type Ingester struct {
	// SummaryInterval is how often counts are chained; 0 = every minute. Set it before the first report.
	SummaryInterval time.Duration

	o          Options
	rollouts   rolloutCounter // o.Counter, if it is one
	dropped    *prometheus.CounterVec
	typeErrors *prometheus.CounterVec
	schedule   schedule
	clocks     clocks
	hasRegions atomic.Bool // as of the latest commit
	*queue
}

// Values of the reason label of dropped items.
const (
	dropTime  = "time" // the report is late, or the client's clock is wrong and not known yet
	dropOther = "other"
)

// New returns an ingester and registers its metrics.
func New(o Options) *Ingester {
	dropped := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "dona_report_items_dropped_total",
		Help: "Report items dropped, by reason: time (over 5 min old or 5 s ahead, after correcting for the caller's clock) or other.",
	}, []string{"reason"})
	for _, reason := range []string{dropTime, dropOther} {
		dropped.WithLabelValues(reason)
	}
	typeErrors := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "dona_flag_type_errors_total",
		Help: "Reported flag evaluations with an attribute that a rule could not use. dona flag list shows the flags.",
	}, []string{"service"})
	if o.Metrics != nil {
		o.Metrics.MustRegister(dropped, typeErrors)
	}
	rollouts, _ := o.Counter.(rolloutCounter)
	return &Ingester{o: o, rollouts: rollouts, dropped: dropped, typeErrors: typeErrors, queue: newQueue(),
		schedule: schedule{seed: maphash.MakeSeed(), booked: map[int64]int{}}, clocks: clocks{byReporter: map[string]*clock{}}}
}

// Reporter identifies the sender of a report.
type Reporter struct {
	Actor   string // its name in audit entries
	Service string // its own service, or the person that it is; empty = it may report about any service
}

// Name qualifies a reporter ID, which is unique only within a service. An empty ID stays empty.
func (r Reporter) Name(id string) string {
	if r.Service == "" || id == "" {
		return id
	}
	return r.Service + "/" + id
}

// owns reports whether the reporter may report about a service however it is shared.
func (r Reporter) owns(service string) bool { return r.Service == "" || r.Service == service }

// CheckBatch validates a batch as a whole. An invalid item is not an error; Take drops it.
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
	if n := len(b.Rehearsals); n > limits.StatsItems {
		return refusal.Field("rehearsals", "has %d items: the limit is %d per batch", n, limits.StatsItems)
	}
	if err := refusal.Check("caller_zone", limits.OptionalName(b.CallerZone)); err != nil {
		return err
	}
	if err := refusal.Check("caller_region", limits.OptionalName(b.GetCallerRegion())); err != nil {
		return err
	}
	if err := checkAccount(b.Account); err != nil {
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

// Take counts a batch and returns its acknowledgement and valid applied versions. It keeps
// references to the batch's items.
func (r *Ingester) Take(ctx context.Context, by Reporter, b *donav1.StatsBatch) (ack *donav1.ReportAck, applied []*donav1.AppliedConfig, err error) {
	if err := CheckBatch(b); err != nil {
		return nil, nil, err
	}
	digest, err := batchDigest(b)
	if err != nil {
		return nil, nil, err
	}
	wall := r.o.Wall()
	corrected := r.inHostTime(by, b, wall)
	one := &report{by: by, id: b.ReporterId, sequence: b.Sequence, digest: digest, items: splitBatch(corrected, wall),
		size: reportOverhead, delayed: b.Delayed, durability: store.Soft, done: make(chan struct{})}
	one.origin, one.dropped, one.statedDrops = originFrom(ctx), b.Dropped, b.Dropped
	one.account, one.calls = accountOf(corrected)
	one.knowsBoundaries = b.CallerRegion != nil
	hasFlows := r.hasRegions.Load() && len(b.Calls)+len(b.Abandoned) > 0
	if hasFlows || len(b.Audits)+len(b.Exposures) > 0 {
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
	ack = &donav1.ReportAck{AcceptedSequence: b.Sequence, Dropped: one.result.dropped}
	var delay time.Duration
	if b.AcceptsDelay {
		delay = r.delay(one)
		ack.DelayMs = uint32((delay + time.Millisecond - 1).Milliseconds())
	}
	for _, seen := range one.result.seen {
		seen.Delay, seen.Arrival = delay, wall
		r.o.Observe(seen)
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
func (r *Ingester) cost(items *serviceItems) int {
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
	delayed    bool // by its sender
	mayDelay   bool // the host has enough callers to delay their reports
	durability store.Durability
	origin     *callerledger.Origin // nil = not known yet

	knowsBoundaries bool   // its sender states its region, and marks streams outside its boundary
	statedDrops     uint64 // items that its sender has dropped
	dropped         uint64 // the same, or 0 if its account shows which calls are among them

	account *donav1.CallAccount // by the host's clock; nil = none
	calls   uint64              // in the batch, valid or not; set only with account

	result reportResult
	done   chan struct{} // closed when result is final
}

type reportResult struct {
	err     error
	replay  bool
	watched bool // one of its services is not idle
	dropped uint32
	offTime uint32 // of dropped, those with an invalid timestamp
	applied []*donav1.AppliedConfig
	seen    []callerhealth.Report
}

// commit counts reports of equal durability in one transaction and finishes them.
func (r *Ingester) commit(ctx context.Context, group []*report, grouped bool) {
	// A caller sends one batch at a time, so one that waits for a replica would keep a bad canary's
	// calls from being counted, whichever service it is about.
	if r.rollouts != nil && !r.rollouts.AllIdle() {
		ctx = replication.Optional(ctx)
	}
	var t *reportTx
	var txErr error
	update := func(priority store.Priority, storeFull bool) error {
		return r.o.Store.Update(store.WithPriority(ctx, priority), group[0].durability, func(tx store.Tx) error {
			t = &reportTx{Ingester: r, tx: tx, grouped: grouped, storeFull: storeFull, services: map[string]*reportedService{}}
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
		r.hasRegions.Store(t.regions.Defined())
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
