package audit

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

// Chains lists all chains in sorted order, including those of deleted services. services
// adds the current ones, for a store that cannot list its logs or has lost one.
func Chains(ctx context.Context, st store.Store, services func(store.ReadTx) ([]string, error)) ([]string, error) {
	if g, ok := st.(guarded); ok {
		st = g.Store
	}
	logs, err := store.LogNames(ctx, st)
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return nil, err
	}
	var chains []string
	if services != nil {
		if err := st.View(ctx, func(tx store.ReadTx) (err error) { chains, err = services(tx); return err }); err != nil {
			return nil, err
		}
	}
	chains = append([]string{HostChain, PoolChain, TotalsChain}, chains...)
	for _, log := range logs {
		if chain, ok := strings.CutPrefix(log, logName("")); ok && limits.Service(chain) == nil {
			chains = append(chains, chain)
		}
	}
	slices.Sort(chains)
	return slices.Compact(chains), nil
}

// chainsPerView bounds a transaction that reads a few records of many chains.
const chainsPerView = 200

// isClusterChain reports whether a chain belongs to no service.
func isClusterChain(chain string) bool {
	return chain == HostChain || chain == PoolChain || chain == TotalsChain
}

func checkChain(field, chain string) error {
	if err := limits.Service(chain); err != nil && !isClusterChain(chain) {
		return refusal.Field(field, "%v; %s, %s and %s are also accepted", err, TotalsChain, HostChain, PoolChain)
	}
	return nil
}

// errStop ends an iteration early without an error.
var errStop = errors.New("audit: stop")

// eachStored calls fn with the stored entries from..through. It returns errMoved if
// they are archived meanwhile.
func (l *Log) eachStored(ctx context.Context, st store.Store, chain string, from, through uint64, fn func(store.LogEntry) error) error {
	for from <= through {
		var lines []store.LogEntry
		if err := st.View(ctx, func(tx store.ReadTx) (err error) {
			lines, err = tx.ReadLog(logName(chain), from, int(min(page, through-from+1)))
			return err
		}); err != nil {
			return err
		}
		if len(lines) == 0 {
			return l.missingEntry(ctx, st, chain, from)
		}
		for _, line := range lines {
			if line.Seq != from {
				return l.missingEntry(ctx, st, chain, from)
			}
			if err := fn(line); errors.Is(err, errStop) {
				return nil
			} else if err != nil {
				return err
			}
			from++
		}
	}
	return nil
}

// missingEntry explains why an entry is not in the store.
func (l *Log) missingEntry(ctx context.Context, st store.Store, chain string, seq uint64) error {
	return st.View(ctx, func(tx store.ReadTx) error {
		start, err := l.Start(tx, chain)
		if err != nil {
			return err
		}
		if start.Seq() >= seq {
			return errMoved
		}
		return damaged(fmt.Errorf("chain %s: entry %d is missing", chain, seq))
	})
}
