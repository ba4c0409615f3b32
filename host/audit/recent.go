package audit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/sdk/attest"
)

// Limits of the work of one call to Recent.
const (
	recentBatch    = 100     // entries in one read
	recentPerChain = 1000    // entries
	recentEntries  = 50_000  // of all chains
	recentChains   = 2000    // that are read at all
	recentBytes    = 1 << 25 // of all entries
)

// Recent passes on the rows of the entries that were chained in a period that ends now, and of those
// that the pending counts will become. It writes nothing. What it leaves out, because there is too
// much, or it is archived or corrupt, becomes a gap for the whole period.
func (l *Log) Recent(ctx context.Context, st store.Store, chains []string, period residency.Span, rows func(chain string) residency.Rows) error {
	hosts := map[string][]string{}
	if err := st.View(ctx, func(tx store.ReadTx) error {
		clear(hosts)
		index, err := tx.Scan(pendingIndex, 0, store.MaxScore, 0)
		for _, e := range index {
			chain, host, _ := strings.Cut(e.Member, " ")
			hosts[chain] = append(hosts[chain], host)
		}
		return err
	}); err != nil {
		return err
	}
	unread := residency.Gap{Reason: residency.Unavailable, Risk: residency.MayCross, Span: period}
	if len(chains) > recentChains {
		rows(HostChain).Gap(unread)
	}
	var lines, bytes int
	for some := range slices.Chunk(chains[:min(len(chains), recentChains)], chainsPerSummary) {
		if lines >= recentEntries || bytes >= recentBytes {
			rows(HostChain).Gap(unread)
			return nil
		}
		tails := make([]tail, len(some))
		// A chain's counts and entries are read together, so that no call is in both.
		if err := st.View(ctx, func(tx store.ReadTx) (failed error) {
			for i, chain := range some { // continuing after an error lets Redis fetch them in one round trip
				var err error
				tails[i], err = l.readTail(tx, chain, hosts[chain], period.FromMS)
				if !errors.Is(err, store.ErrDamaged) && !errors.Is(err, ErrBroken) {
					failed = cmp.Or(failed, err)
				}
			}
			return failed
		}); err != nil {
			return err
		}
		for i, t := range tails {
			lines += len(t.lines)
			bytes += t.bytes
			if err := t.read(period, rows(some[i])); err != nil || !t.complete {
				rows(some[i]).Gap(unread)
			}
		}
	}
	return nil
}

// A tail is the end of a chain.
type tail struct {
	pending  []*Pending
	lines    []store.LogEntry
	bytes    int
	complete bool
}

func (l *Log) readTail(tx store.ReadTx, chain string, hosts []string, sinceMS int64) (t tail, err error) {
	for _, host := range hosts {
		p, err := l.Pending(tx, chain, host)
		if err != nil {
			return t, err
		}
		t.pending = append(t.pending, p)
	}
	head, err := loadHead(tx, chain)
	if err != nil || head.TimeMs < sinceMS {
		t.complete = err == nil
		return t, err
	}
	start, err := l.Start(tx, chain)
	if err != nil {
		return t, err
	}
	for through := head.Seq; through > start.Seq(); {
		if len(t.lines) >= recentPerChain || t.bytes >= recentBytes/chainsPerSummary {
			return t, nil
		}
		// Aligned, so that a growing head does not change the read of a retried transaction.
		from := max(start.Seq(), (through-1)/recentBatch*recentBatch) + 1
		batch, err := tx.ReadLog(logName(chain), from, recentBatch)
		if err != nil {
			return t, err
		}
		for _, line := range slices.Backward(batch) {
			if line.Seq > through {
				continue
			}
			e, err := attest.ParseEntry(line.Payload)
			if err != nil {
				return t, broken{fmt.Errorf("audit: chain %s: entry %d %w", chain, line.Seq, err)}
			}
			if e.TimeMS < sinceMS {
				t.complete = true
				return t, nil
			}
			t.lines = append(t.lines, line)
			t.bytes += len(line.Payload)
		}
		through = from - 1
	}
	before, err := l.archivedBefore(tx, chain, sinceMS)
	t.complete = err == nil && before == start.Seq()
	return t, err
}

// read passes on the rows of every entry that can be decoded, and returns an error of another one.
func (t tail) read(period residency.Span, rows residency.Rows) (failed error) {
	var e residency.Entry
	read := func(seq uint64, text []byte) error {
		if err := e.Parse(seq, text); err != nil {
			return err
		}
		return residency.Read(&e, rows)
	}
	for _, stored := range t.lines {
		failed = cmp.Or(failed, read(stored.Seq, stored.Payload))
	}
	for _, p := range t.pending {
		// A corrupt record has no times.
		from, to := cmp.Or(p.firstMS, period.FromMS), cmp.Or(p.lastMS, period.ToMS)
		for _, future := range p.counts.entries() {
			future.Detail["from_ms"] = strconv.FormatInt(from, 10)
			future.Detail["to_ms"] = strconv.FormatInt(to, 10)
			text, err := encode(line{timeMS: to, chain: p.chain, entry: future})
			if err == nil {
				err = read(0, text)
			}
			failed = cmp.Or(failed, err)
		}
	}
	return failed
}
