package audit

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/host/store"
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

// Recent calls fn with the entries of some kinds that were chained since sinceMS, and with those
// that the pending counts will become. It writes nothing. complete is false if it left something
// out, because there was too much, or it is archived or corrupt.
func (l *Log) Recent(ctx context.Context, st store.Store, chains, kinds []string, sinceMS int64, fn func(chain string, e Entry)) (complete bool, err error) {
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
		return false, err
	}
	complete = len(chains) <= recentChains
	var lines, bytes int
	for some := range slices.Chunk(chains[:min(len(chains), recentChains)], chainsPerSummary) {
		if lines >= recentEntries || bytes >= recentBytes {
			return false, nil
		}
		tails := make([]tail, len(some))
		// A chain's counts and entries are read together, so that no call is in both.
		if err := st.View(ctx, func(tx store.ReadTx) (failed error) {
			for i, chain := range some { // continuing after an error lets Redis fetch them in one round trip
				var err error
				tails[i], err = l.readTail(tx, chain, hosts[chain], sinceMS)
				if !errors.Is(err, store.ErrDamaged) && !errors.Is(err, ErrBroken) {
					failed = cmp.Or(failed, err)
				}
			}
			return failed
		}); err != nil {
			return false, err
		}
		for i, t := range tails {
			lines, bytes = lines+len(t.lines), bytes+t.bytes
			readable := t.each(kinds, func(e Entry) { fn(some[i], e) })
			complete = complete && t.complete && readable
		}
	}
	return complete, nil
}

// A tail is the end of a chain.
type tail struct {
	pending  []*Pending
	lines    []recentLine
	bytes    int
	complete bool
}

type recentLine struct {
	kind string
	text []byte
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
			t.lines, t.bytes = append(t.lines, recentLine{e.Kind, line.Payload}), t.bytes+len(line.Payload)
		}
		through = from - 1
	}
	before, err := l.archivedBefore(tx, chain, sinceMS)
	t.complete = err == nil && before == start.Seq()
	return t, err
}

// each returns false if an entry cannot be decoded.
func (t tail) each(kinds []string, fn func(Entry)) (readable bool) {
	for _, p := range t.pending {
		for _, e := range p.counts.entries() {
			if slices.Contains(kinds, e.Kind) {
				e.Detail["from_ms"] = strconv.FormatInt(p.firstMS, 10)
				fn(e)
			}
		}
	}
	for _, line := range t.lines {
		if !slices.Contains(kinds, line.kind) {
			continue
		}
		var decoded struct{ Detail map[string]string }
		if json.Unmarshal(line.text, &decoded) != nil {
			return false
		}
		fn(Entry{Kind: line.kind, Detail: decoded.Detail})
	}
	return true
}
