package rules

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/dodona-project/dodona/host/cluster"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/store"
)

const (
	pollInterval = 2 * time.Second
	// auditInterval is how often every record is read. It finds the changes that have no stamp and
	// whose notification was lost, and drops expired removals.
	auditInterval = 5 * time.Minute

	readBatch = 500
	writers   = 64 // concurrent updates, which the store commits together

	restoredAlarm   = "store/rules-restored"
	incompleteAlarm = "store/rules-incomplete"
	unsavedAlarm    = "store/rules-unsaved"
)

// Options configure a Keeper.
type Options struct {
	Store   store.Store
	Copy    *Copy
	Kinds   Kinds
	Cluster *cluster.Node
	HostID  string
	Alarms  *alarm.Set
	Logger  hclog.Logger
}

// A Keeper keeps a host's copy and its store equal. It is safe for concurrent use.
type Keeper struct {
	o        Options
	syncing  chan struct{} // a lock that a context can abandon
	compared atomic.Uint64 // the latest epoch whose lost rules have been written back
	partial  atomic.Bool   // the copy may lack a rule that has no stamp yet
	unsaved  atomic.Bool
	listed   atomic.Bool  // the numerous records have been compared
	counted  atomic.Int64 // when the tokens were last listed, in ms
}

// New returns a Keeper. It does not access the store.
func New(o Options) *Keeper {
	k := &Keeper{o: o, syncing: make(chan struct{}, 1)}
	k.partial.Store(true)
	if o.Copy.incomplete() {
		o.Alarms.RaiseFor(incompleteAlarm, incompleteWarning, time.Hour)
	}
	return k
}

// noEpoch is the epoch of a store that is not connected.
const noEpoch = 1

// epoch changes whenever the store may have lost writes: when it is opened, fails over or is adopted.
func (k *Keeper) epoch() uint64 { return noEpoch + k.o.Store.Info().First }

// Sync returns once the store enforces every rule of the copy, or a newer one.
func (k *Keeper) Sync(ctx context.Context) error {
	for k.compared.Load() != k.epoch() {
		select {
		case k.syncing <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
		err := k.syncEpoch(ctx)
		<-k.syncing
		if err != nil {
			return err
		}
	}
	return nil
}

func (k *Keeper) syncEpoch(ctx context.Context) error {
	epoch := k.epoch()
	if k.compared.Load() == epoch {
		return nil
	}
	if err := addEndedTokens(ctx, k.o.Store, k.o.Kinds, k.o.Copy); err != nil {
		return err
	}
	if err := k.distrust(ctx, epoch); err != nil {
		return err
	}
	keys, err := differing(ctx, k.o.Store, k.o.Copy)
	if err == nil {
		err = k.yieldToEarlierRelease(ctx, keys)
	}
	if err == nil {
		err = k.reconcile(ctx, keys)
	}
	if err == nil && k.epoch() == epoch {
		k.compared.Store(epoch)
	}
	return err
}

// Run follows the other hosts' changes until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	changes := store.WatchKeys(ctx, k.o.Store, "", func(key string) (string, bool) {
		key = strings.TrimPrefix(key, stampPrefix)
		kind, _ := k.o.Kinds.of(key)
		return key, kind != nil
	})
	notice := k.o.Store.Watch(ctx, stampPrefix)
	tick, audit := time.NewTicker(pollInterval), time.NewTicker(auditInterval)
	defer tick.Stop()
	defer audit.Stop()
	defer k.save(true)
	for open, failing := true, false; open; {
		keys, all := changes.Take()
		err := k.poll(ctx, keys, all)
		if err != nil {
			changes.Invalidate()
		}
		if err != nil && !failing && ctx.Err() == nil {
			k.o.Logger.Warn("cannot compare the rules with the store; keeping the previous copy", "error", err)
		}
		failing = err != nil
		select {
		case <-ctx.Done():
			return nil
		case _, open = <-notice:
		case <-tick.C:
		case <-audit.C:
			k.partial.Store(true)
		}
	}
	return nil
}

// poll compares the given records, and if all is set, every one whose stamp differs from the copy.
func (k *Keeper) poll(ctx context.Context, keys []string, all bool) (err error) {
	defer func() {
		if err != nil && len(keys) > 0 {
			k.partial.Store(true)
		}
	}()
	if err := k.Sync(ctx); err != nil {
		return err
	}
	var more []string
	listing := k.partial.Load()
	switch {
	case listing:
		more, err = k.allKeys(ctx)
		k.partial.Store(err != nil)
	case all:
		more, err = differing(ctx, k.o.Store, k.o.Copy)
	}
	if err != nil {
		return err
	}
	keys = append(k.o.Kinds.withSecond(keys), more...)
	slices.Sort(keys)
	if err := k.reconcile(ctx, slices.Compact(keys)); err != nil {
		return err
	}
	if listing {
		k.listed.Store(true)
	}
	return k.noteProgress(ctx)
}

// differing lists the records whose stamp is not what the copy has.
func differing(ctx context.Context, st store.Store, c *Copy) (keys []string, err error) {
	var stamps []store.Entry
	err = st.View(ctx, func(tx store.ReadTx) (err error) {
		stamps, err = tx.Scan(stampIndex, 0, store.MaxScore, 0)
		return err
	})
	copied := c.scores()
	for _, stamp := range stamps {
		if copied[stamp.Member] != stamp.Score {
			keys = append(keys, stamp.Member)
		}
		delete(copied, stamp.Member)
	}
	keys = slices.AppendSeq(keys, maps.Keys(copied))
	slices.Sort(keys)
	return keys, err
}

func (k *Keeper) allKeys(ctx context.Context) (keys []string, err error) {
	err = k.o.Store.View(ctx, func(tx store.ReadTx) error {
		keys = slices.Collect(maps.Keys(k.o.Copy.scores()))
		stamps, err := tx.Scan(stampIndex, 0, store.MaxScore, 0)
		if err != nil {
			return err
		}
		for _, stamp := range stamps {
			keys = append(keys, stamp.Member)
		}
		for _, kind := range k.o.Kinds {
			if !strings.Contains(kind.Key, "*") {
				keys = append(keys, kind.Key)
			}
			if kind.Subjects == nil || kind.Numerous && k.listed.Load() {
				continue
			}
			subjects, err := kind.Subjects(tx)
			if err != nil {
				return err
			}
			for _, subject := range subjects {
				keys = append(keys, kind.key(subject))
			}
		}
		return nil
	})
	return keys, err
}

func compareAll(ctx context.Context, st store.Store, kinds Kinds, c *Copy, keys []string) (all []comparison, err error) {
	for batch := range slices.Chunk(keys, readBatch) {
		var fetch []string
		for _, key := range batch {
			fetch = append(fetch, recordKey(key), stampPrefix+key)
		}
		results := make([]comparison, len(batch))
		err := st.View(ctx, func(tx store.ReadTx) (err error) {
			_, err = tx.GetMany(fetch...)
			for i := 0; err == nil && i < len(batch); i++ {
				results[i], err = kinds.compare(tx, batch[i], c.rules(batch[i]))
			}
			return err
		})
		if err != nil {
			return nil, err
		}
		all = append(all, results...)
	}
	return all, nil
}

// reconcile gives both the store and the copy the newest rules of some records. It fails only if
// the store may still lack one; a stamp that cannot be written is left to the next poll.
func (k *Keeper) reconcile(ctx context.Context, keys []string) error {
	defer k.save(false)
	all, err := compareAll(ctx, k.o.Store, k.o.Kinds, k.o.Copy, keys)
	if err != nil {
		return err
	}
	var lost, stale []string
	for _, c := range all {
		switch {
		case len(c.lost) > 0:
			lost = append(lost, c.key)
		case c.stale:
			stale = append(stale, c.key)
		default:
			k.o.Copy.Add(c.key, c.rules)
		}
	}
	if len(lost)+len(stale) == 0 {
		return nil
	}
	urgent := store.WithPriority(ctx, store.Critical)
	if err := k.o.Cluster.Claim(urgent); err != nil { // an adopted store may be another trust domain's
		return err
	}
	if len(lost) > 0 {
		_ = k.o.Cluster.RecordAdoption(urgent) // only for the order of the audit log; the node repeats it
	}
	if err := k.writeAll(urgent, lost); err != nil {
		return fmt.Errorf("restore the rules that the store has lost: %w", err)
	}
	if k.writeAll(store.WithPriority(ctx, store.Normal), stale) != nil {
		k.partial.Store(true)
	}
	return nil
}

func (k *Keeper) writeAll(ctx context.Context, keys []string) error {
	for batch := range slices.Chunk(keys, writers) {
		errs := make([]error, len(batch))
		var wg sync.WaitGroup
		for i, key := range batch {
			wg.Go(func() {
				errs[i] = k.write(ctx, key, false)
				if errs[i] != nil && !isStoreFault(errs[i]) {
					k.o.Logger.Error("cannot restore a rule with its audit entry; writing only its record", "record", key, "error", errs[i])
					errs[i] = k.write(ctx, key, true)
				}
			})
		}
		wg.Wait()
		if err := cmp.Or(errs...); err != nil {
			return err
		}
	}
	return nil
}

// isStoreFault reports whether an error is about the whole store or the call, and not about a record.
func isStoreFault(err error) bool {
	faults := []error{
		store.ErrUnavailable, store.ErrForeign, store.ErrUnknown, store.ErrFull, store.ErrReadOnly, store.ErrClosed,
		context.Canceled, context.DeadlineExceeded,
	}
	return slices.ContainsFunc(faults, func(fault error) bool { return errors.Is(err, fault) })
}

// write is best-effort: if the store loses it, the epoch changes and it is repeated. With
// recordOnly, a corrupt record nearby or a limit does not keep the host from serving.
func (k *Keeper) write(ctx context.Context, key string, recordOnly bool) error {
	var c comparison
	err := k.o.Store.Update(ctx, store.Soft, func(tx store.Tx) (err error) {
		c, err = k.o.Kinds.compare(tx, key, k.o.Copy.rules(key))
		if err == nil && len(c.lost) > 0 {
			err = k.restore(tx, c, recordOnly)
		}
		if err != nil || !c.stale {
			return err
		}
		return saveStamp(tx, key, c.rules)
	})
	if err != nil {
		return err
	}
	k.o.Copy.Add(key, c.rules)
	for _, rule := range c.lost {
		k.o.Logger.Warn("the store had lost a rule; restored it from this host's copy", "rule", k.o.Kinds.describe(key, rule))
		k.o.Alarms.RaiseFor(restoredAlarm, "the store had lost changes of rules or revocations; this host restored them from its copy, and its log lists them", time.Hour)
	}
	return nil
}

func (k *Keeper) restore(tx store.Tx, c comparison, recordOnly bool) error {
	kind, subject := k.o.Kinds.of(c.key)
	err := kind.Restore(tx, "host:"+k.o.HostID, subject, c.lost)
	if err != nil && recordOnly {
		after, readErr := k.o.Kinds.compare(tx, c.key, c.rules)
		if readErr != nil || len(after.lost) == 0 {
			err = readErr
		}
	}
	if err != nil {
		return err
	}
	return k.noteRestored(tx, c)
}

// save does not fail a change, which is in force already and which the other hosts copy too.
func (k *Keeper) save(force bool) {
	err := k.o.Copy.save(force)
	wasFailing := k.unsaved.Swap(err != nil)
	switch {
	case err != nil && !wasFailing:
		k.o.Logger.Warn("cannot save the copy of the rules; will retry", "error", err)
		k.o.Alarms.Raise(unsavedAlarm, fmt.Sprintf("cannot save this host's copy of the rules, so it would not have the latest ones after a restart: %v", err))
	case err == nil && wasFailing:
		k.o.Alarms.Clear(unsavedAlarm)
	}
}

// Kept returns the rules of a record as this host last read them.
func (k *Keeper) Kept(key string) []*Rule { return k.o.Copy.rules(key) }
