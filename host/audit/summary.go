package audit

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/dodona-project/dodona/host/store"
)

const chainsPerSummary = 16 // in one transaction

// RunSummaries chains pending counts at every multiple of interval on the store's
// clock, until ctx ends. Several hosts may run it: each count is chained once, including
// the counts of hosts that have stopped.
func (l *Log) RunSummaries(ctx context.Context, st store.Store, interval time.Duration, logger hclog.Logger) error {
	for {
		var now time.Time
		err := st.View(ctx, func(tx store.ReadTx) error { now = tx.Now(); return nil })
		start := now.Truncate(interval)
		next := time.After(start.Add(interval).Sub(now))
		if err == nil {
			err = l.summarize(ctx, st, "", start.UnixMilli())
		}
		if err != nil && ctx.Err() == nil {
			logger.Warn("cannot chain audit summaries; the counts are kept for the next interval", "error", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-next:
		}
	}
}

// Summarize chains the pending counts of a chain now, or of all chains if it is empty.
func (l *Log) Summarize(ctx context.Context, st store.Store, chain string) error {
	return l.summarize(ctx, st, chain, math.MaxInt64)
}

// summarize handles the chains that have a count from before beforeMS.
func (l *Log) summarize(ctx context.Context, st store.Store, only string, beforeMS int64) error {
	var index []store.Entry
	if err := st.View(ctx, func(tx store.ReadTx) (err error) {
		index, err = tx.Scan(pendingIndex, 0, store.MaxScore, 0)
		return err
	}); err != nil {
		return err
	}
	hosts := map[string][]string{}
	for _, e := range index { // oldest first
		chain, host, _ := strings.Cut(e.Member, " ")
		if (only == "" || chain == only) && (int64(e.Score) < beforeMS || hosts[chain] != nil) {
			hosts[chain] = append(hosts[chain], host)
		}
	}
	commit := func(chains ...string) error {
		return st.Update(ctx, store.Hard, func(tx store.Tx) error {
			var keys []string
			for _, chain := range chains {
				for _, host := range hosts[chain] {
					keys = append(keys, PendingKeys(chain, host)...)
				}
			}
			_, err := tx.GetMany(keys...)
			for i := 0; err == nil && i < len(chains); i++ {
				err = l.summarizeChain(tx, chains[i], hosts[chains[i]], beforeMS)
			}
			return err
		})
	}
	var failed error
	for chains := range slices.Chunk(slices.Sorted(maps.Keys(hosts)), chainsPerSummary) {
		if err := commit(chains...); err == nil {
			continue
		} else if storeFailure(err) {
			return err
		}
		for _, chain := range chains { // one corrupt chain must not block the others
			if err := commit(chain); err != nil {
				failed = err
			}
		}
	}
	return failed
}

func (l *Log) summarizeChain(tx store.Tx, chain string, hosts []string, beforeMS int64) error {
	if appendable, err := l.admit(chain, "call.decision"); !appendable {
		return err // keep the counts until the chain is repaired
	}
	var all []*Pending
	due := false
	for _, host := range hosts {
		p, err := l.Pending(tx, chain, host)
		if err != nil {
			return err
		}
		all, due = append(all, p), due || p.stored && p.firstMS < beforeMS
	}
	if !due {
		return nil // another host chained them first
	}
	return l.chainCounts(tx, all)
}

// storeFailure reports whether err concerns the whole store rather than one chain.
func storeFailure(err error) bool {
	return slices.ContainsFunc([]error{
		store.ErrClosed, store.ErrUnavailable, store.ErrForeign, store.ErrUnknown, store.ErrRefused, store.ErrFull, store.ErrReadOnly,
		context.DeadlineExceeded, context.Canceled,
	}, func(target error) bool { return errors.Is(err, target) })
}
