package audit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/dodona-project/dodona/host/store"
)

// RetainOptions configure a Retention.
type RetainOptions struct {
	Store  store.Store
	Log    *Log
	Chains func(tx store.ReadTx) ([]string, error) // see [Chains]; may be nil
	Dir    string                                  // the host's data directory
	HostID string

	Keep        time.Duration // older entries are archived
	MaxEntries  uint64        // per chain in the store; 0 = unlimited
	MaxBytes    uint64        // of all stored entries and their evidence; 0 = unlimited
	ExpireAfter time.Duration // older segments are deleted; 0 = never
	Every       time.Duration // between checks of age; 0 = 10 minutes

	// Peers returns the other running hosts of the store. It may be nil.
	Peers func(ctx context.Context) ([]Peer, error)
	// Alarm receives the outcome of each pass of a background task. It may be nil.
	Alarm  func(task string, err error)
	Logger hclog.Logger
}

// A Retention moves old entries and their evidence from the store to compressed
// segments, <data dir>/segments/<chain>/<first>-<last>.ndjson.gz, and keeps this host's
// copy of the archive complete. It is safe for concurrent use, also by several hosts.
type Retention struct {
	o RetainOptions

	files    sync.Mutex         // held while archive files are written
	rejected map[string]segment // by chain: written, but the store rejected the trim

	pins     atomic.Int32 // backups in progress
	verified verifications
	resync   atomic.Bool // a segment failed, so RunSync must revisit unchanged chains

	unfinished unfinished
}

// NewRetention returns a Retention. One host should call Run, and every host RunSync.
func NewRetention(o RetainOptions) *Retention {
	if o.Every <= 0 {
		o.Every = 10 * time.Minute
	}
	if o.ExpireAfter > 0 {
		o.Keep = min(o.Keep, o.ExpireAfter)
	}
	if o.Logger == nil {
		o.Logger = hclog.NewNullLogger()
	}
	if o.Alarm == nil {
		o.Alarm = func(string, error) {}
	}
	return &Retention{o: o, rejected: map[string]segment{}}
}

const (
	// slack batches small moves: a tenth of Keep or MaxEntries is archived at a time.
	slack = 10

	sizeCheckEvery = 15 * time.Second
	lowSpaceEvery  = 2 * time.Second
	// minChainBytes is the size below which archiving a chain frees too little to matter.
	minChainBytes = 8 << 10
	// assumedEntryBytes stands for entries that were written without recording their size.
	assumedEntryBytes = 512
)

// Run applies the limits until ctx ends.
func (r *Retention) Run(ctx context.Context) error {
	defer r.o.Alarm("archive", nil)
	tick := time.NewTicker(min(r.o.Every, lowSpaceEvery))
	defer tick.Stop()
	var lastAge, lastSize time.Time
	var ageErr error
	for {
		byAge := time.Since(lastAge) >= r.o.Every
		if byAge || time.Since(lastSize) >= sizeCheckEvery || r.lowOnSpace() {
			byAge = byAge || ageErr != nil
			err := r.move(ctx, byAge)
			if lastSize = time.Now(); byAge {
				lastAge, ageErr = lastSize, err
			}
			if err != nil && ctx.Err() == nil {
				r.o.Logger.Warn("cannot archive old audit entries; will retry", "error", err)
			}
			r.alarm("archive", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// alarm leaves out store outages, which are reported elsewhere.
func (r *Retention) alarm(task string, err error) {
	if !storeFailure(err) {
		r.o.Alarm(task, err)
	}
}

func (r *Retention) lowOnSpace() bool { return r.o.Store.Info().Usage.Space >= store.SpaceLow }

// Move archives and expires everything that is due.
func (r *Retention) Move(ctx context.Context) error { return r.move(ctx, true) }

func (r *Retention) move(ctx context.Context, byAge bool) error {
	chains, now, err := r.measure(ctx)
	if err != nil {
		return err
	}
	var failed error
	if byAge && r.o.ExpireAfter > 0 { // entries expire only after they are summed
		due := &summing{beforeMS: now.Add(-r.o.ExpireAfter).UnixMilli(), deadline: time.Now().Add(sumTime), patience: forever}
		failed = r.Totals().sum(ctx, due)
	}
	var total, excess uint64
	for _, c := range chains {
		total += c.bytes
	}
	overBudget := r.o.MaxBytes > 0 && total > r.o.MaxBytes
	if overBudget {
		excess = total - r.o.MaxBytes/4*3
	}
	// Taking the excess from the largest chains makes few, large segments.
	slices.SortStableFunc(chains, func(a, b chainSize) int { return cmp.Compare(b.bytes, a.bytes) })
	for _, c := range chains {
		job := &archiving{chain: c.name, bytes: min(excess, c.bytes)}
		if c.bytes >= minChainBytes && r.lowOnSpace() {
			job.through = c.head
		} else if limit := r.o.MaxEntries; limit > 0 && c.head-c.archived > limit {
			job.through = c.head - (limit - limit/slack)
		}
		err := r.moveChain(ctx, c, job, now, byAge)
		if storeFailure(err) {
			return err
		}
		failed, excess = cmp.Or(failed, err), excess-min(excess, job.movedBytes)
	}
	return failed
}

func (r *Retention) moveChain(ctx context.Context, c chainSize, job *archiving, now time.Time, byAge bool) error {
	if c.head > c.archived+1 {
		if byAge {
			if err := r.o.Log.eachStored(ctx, r.o.Store, c.name, c.archived+1, c.archived+1, func(oldest store.LogEntry) error {
				_, written, err := period(oldest.Payload)
				if written < now.Add(-r.o.Keep-r.o.Keep/slack).UnixMilli() {
					job.beforeMS = now.Add(-r.o.Keep).UnixMilli()
				}
				return err
			}); err != nil && !errors.Is(err, errMoved) {
				return fmt.Errorf("chain %s: entry %d: %w", c.name, c.archived+1, err)
			}
		}
		if job.through > 0 || job.bytes > 0 || job.beforeMS > 0 {
			if err := r.archive(ctx, job); err != nil {
				return errors.Join(err, r.expireDue(ctx, c.name, now, byAge)) // which may free the disk
			}
		}
	}
	if c.archived == 0 && job.movedEntries == 0 {
		return nil
	}
	return r.expireDue(ctx, c.name, now, byAge)
}

func (r *Retention) expireDue(ctx context.Context, chain string, now time.Time, byAge bool) (err error) {
	if byAge && r.o.ExpireAfter > 0 {
		_, err = r.expire(ctx, "host:"+r.o.HostID, chain, now.Add(-r.o.ExpireAfter).UnixMilli(), onlySummed)
	}
	return err
}

// chainSize describes the stored part of a chain.
type chainSize struct {
	name           string
	archived, head uint64 // sequence numbers
	bytes          uint64
	catalog        uint64 // version
}

// measure returns the chains and the store's time. It skips chains with a corrupt head,
// which the Scrub reports.
func (r *Retention) measure(ctx context.Context) (all []chainSize, now time.Time, err error) {
	names, err := Chains(ctx, r.o.Store, r.o.Chains)
	if err != nil {
		return nil, now, err
	}
	for some := range slices.Chunk(names, chainsPerView) {
		var keys []string
		for _, name := range some {
			keys = append(keys, catalogKey(name), headKey(name), segmentsKey(name))
		}
		done := len(all)
		if err := r.o.Store.View(ctx, func(tx store.ReadTx) error {
			records, err := tx.GetMany(keys...)
			if err != nil {
				return err
			}
			all, now = all[:done], tx.Now()
			for i, name := range some {
				head, headErr := loadHead(tx, name)
				start, startErr := r.o.Log.Start(tx, name)
				if headErr == nil && startErr == nil && head.Seq > start.Seq() {
					unsized := max(cmp.Or(head.SizedFrom, head.Seq+1)-1, start.Seq()) - start.Seq()
					all = append(all, chainSize{name, start.Seq(), head.Seq, head.Bytes + unsized*assumedEntryBytes, records[3*i].Version})
				}
			}
			return nil
		}); err != nil {
			return nil, now, err
		}
	}
	return all, now, nil
}
