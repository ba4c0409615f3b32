package audit

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"strings"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/store"
)

const (
	pendingIndex = "audit/pending"
	// maxPendingBytes is the size at which counts are chained before their interval ends.
	maxPendingBytes = 128 << 10
	// maxPendingBytesWhenFull is the size up to which they may grow in a full store.
	maxPendingBytesWhenFull = 8 << 10
	rowOverhead             = 16
)

// Each host has its own record, so that hosts do not conflict on every report.
func pendingKey(chain, host string) string { return "audit/" + chain + "/pending/" + host }

// PendingKeys lists the records that [Log.Pending] reads, for prefetching.
func PendingKeys(chain, host string) []string {
	return []string{headKey(chain), pendingKey(chain, host)}
}

// Pending holds the counts that one host has acknowledged for a chain and that are
// not chained yet. It is valid for one transaction.
type Pending struct {
	log             *Log
	chain, host     string
	counts          Counts
	firstMS, lastMS int64
	stored          bool
}

// Pending loads the counts of host, which is an actor such as "host:<id>". It fails
// with store.ErrDamaged if the chain's head is corrupt.
func (l *Log) Pending(tx store.ReadTx, chain, host string) (*Pending, error) {
	if _, err := loadHead(tx, chain); err != nil {
		return nil, err
	}
	var record statev1.PendingCounts
	version, err := store.Load(tx, pendingKey(chain, host), &record)
	if err != nil && !errors.Is(err, store.ErrDamaged) {
		return nil, err
	}
	p := &Pending{log: l, chain: chain, host: host, stored: version != 0 || err != nil}
	if p.stored && (err != nil || len(record.Counts) == 0 || slices.ContainsFunc(record.Counts, invalidRow)) {
		p.counts.Gap(gapCorrupt, 1)
		p.counts.changed = false // reading alone must not cause a write
		return p, nil            //nolint:nilerr // a corrupt record is reported as a gap
	}
	p.firstMS, p.lastMS = record.FirstMs, record.LastMs
	p.counts.rows = make(map[string]*statev1.PendingCount, len(record.Counts))
	for _, row := range record.Counts {
		p.counts.rows[row.Key] = row
		p.counts.bytes += len(row.Key) + rowOverhead
	}
	return p, nil
}

// Counts returns the counts to add to directly. In a full store, use AddIfRoom.
func (p *Pending) Counts() *Counts { return &p.counts }

// AddIfRoom adds the counts of one report in a full store. If they need too many
// new counters, it records a gap instead and returns false.
func (p *Pending) AddIfRoom(c *Counts) bool {
	growth := 0
	for key := range c.rows {
		if p.counts.rows[key] == nil && !strings.HasPrefix(key, gapPrefix) {
			growth += len(key) + rowOverhead
		}
	}
	if growth > 0 && p.counts.bytes+growth > maxPendingBytesWhenFull {
		p.Gap(gapFull, 1)
		return false
	}
	for _, row := range c.rows {
		p.counts.merge(row)
	}
	return true
}

// Gap counts n reports that were lost, entirely or in part.
func (p *Pending) Gap(reason string, n uint64) { p.counts.Gap(reason, n) }

// Save writes the counts if they changed.
func (p *Pending) Save(tx store.Tx) error {
	if !p.counts.changed {
		return nil
	}
	p.lastMS = tx.Now().UnixMilli()
	p.firstMS = cmp.Or(p.firstMS, p.lastMS)
	if p.counts.bytes > maxPendingBytes {
		return p.log.chainCounts(tx, []*Pending{p})
	}
	if !p.stored {
		if err := tx.IndexPut(pendingIndex, p.member(), uint64(p.firstMS)); err != nil {
			return err
		}
	}
	return store.Save(tx, pendingKey(p.chain, p.host), &statev1.PendingCounts{FirstMs: p.firstMS, LastMs: p.lastMS, Counts: p.counts.sorted()})
}

func (p *Pending) member() string { return p.chain + " " + p.host }

// chainCounts replaces pending counts of one chain with their summary entries.
func (l *Log) chainCounts(tx store.Tx, all []*Pending) error {
	var sum Counts
	now := tx.Now().UnixMilli()
	from, to := now, int64(0)
	for _, p := range all {
		for _, row := range p.counts.rows {
			sum.merge(row)
			from, to = min(from, cmp.Or(row.FirstMs, now)), max(to, row.LastMs)
		}
		from, to = min(from, cmp.Or(p.firstMS, now)), max(to, p.lastMS)
		if err := errors.Join(tx.Delete(pendingKey(p.chain, p.host)), tx.IndexDelete(pendingIndex, p.member())); err != nil {
			return err
		}
	}
	for _, e := range sum.entries() {
		e.Actor = all[0].host
		e.Detail["from_ms"], e.Detail["to_ms"] = strconv.FormatInt(from, 10), strconv.FormatInt(max(from, to), 10)
		if err := l.Append(tx, all[0].chain, e); err != nil {
			return err
		}
	}
	return nil
}
