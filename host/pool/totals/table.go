package totals

import (
	"cmp"
	"slices"
	"strings"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// The positions in counts. They are stored, so only append.
const (
	requests = iota
	failedRequests
	attempts
	failedAttempts
	bans
	bytesUp
	bytesDown
	latencyMs
	latencyCount
	rejectedRequests
	refusedRequests
	refusedAttempts
	columns
)

type counts [columns]uint64

func countsOf(stored []uint64) (c counts) {
	copy(c[:], stored)
	return c
}

func (c *counts) add(other *counts) {
	for i, n := range other {
		c[i] += n
	}
}

func (c *counts) subtract(other *counts) {
	for i, n := range other {
		c[i] -= min(n, c[i])
	}
}

// weight ranks rows. A site with few large downloads, or one that bans proxies, matters as much
// as one with many requests.
func (c *counts) weight() uint64 {
	return c[requests] + (c[bytesUp]+c[bytesDown])/(64<<10) + 4*(c[failedAttempts]+c[refusedAttempts]+c[bans])
}

func (c *counts) message() *controlplanev1.TrafficCounts {
	return &controlplanev1.TrafficCounts{
		Requests: c[requests], FailedRequests: c[failedRequests], Attempts: c[attempts], FailedAttempts: c[failedAttempts], Bans: c[bans],
		BytesUp: c[bytesUp], BytesDown: c[bytesDown], LatencyMs: c[latencyMs], LatencyCount: c[latencyCount],
		RejectedRequests: c[rejectedRequests], RefusedRequests: c[refusedRequests], RefusedAttempts: c[refusedAttempts],
	}
}

type rowKey struct {
	name    string
	proxyID string // refusals
}

type row struct {
	rowKey
	counts counts
	reason string // refusals
	// known is the part of the table's floor that does not apply to this row, because the row was
	// present in the tables that it came from.
	known uint64
}

// table holds the heaviest rows of one dimension. It is a mergeable Space-Saving summary: a row
// that was evicted and returns ranks as if it had weighed the floor before. So a site that
// becomes heavy late still enters a full table.
type table struct {
	rows  []row
	index map[rowKey]int
	floor uint64 // no missing row weighs more
}

// row returns the row with a key, which it adds if necessary. The pointer is valid until the next call.
func (t *table) row(key rowKey) *row {
	i, ok := t.index[key]
	if !ok {
		if t.index == nil {
			t.index = map[rowKey]int{}
		}
		i = len(t.rows)
		t.index[key] = i
		t.rows = append(t.rows, row{rowKey: key})
	}
	return &t.rows[i]
}

// emptied returns an empty table that reuses t's memory.
func (t *table) emptied() table {
	clear(t.rows)
	clear(t.index)
	return table{rows: t.rows[:0], index: t.index}
}

// missed is the upper limit of the weight that a row's counts lack.
func (t *table) missed(r *row) uint64 { return t.floor - min(r.known, t.floor) }

// merge adds a stored table, which is newer than t.
func (t *table) merge(stored *statev1.TotalsTable) {
	floor := stored.GetFloor()
	t.floor += floor
	for _, s := range stored.GetRows() {
		r, c := t.row(rowKey{s.Name, s.ProxyId}), countsOf(s.Counts)
		r.counts.add(&c)
		r.known += floor - min(s.Missed, floor)
		r.reason = cmp.Or(s.Reason, r.reason)
	}
}

// stored returns the limit rows that may be the heaviest.
func (t *table) stored(limit int) *statev1.TotalsTable {
	out := &statev1.TotalsTable{Floor: t.floor}
	cut, ties := uint64(0), limit // rows that rank at cut stay while there are ties left
	if len(t.rows) > limit {
		ranks := make([]uint64, len(t.rows))
		for i := range t.rows {
			ranks[i] = t.rank(&t.rows[i])
		}
		slices.Sort(ranks)
		evicted := len(ranks) - limit
		cut = ranks[evicted-1]
		above, _ := slices.BinarySearch(ranks, cut+1)
		ties = max(above-evicted, 0)
		out.Floor = max(t.floor, cut, 1)
	}
	for i := range t.rows {
		r := &t.rows[i]
		rank := t.rank(r)
		if rank < cut || rank == cut && ties == 0 {
			continue
		}
		if rank == cut {
			ties--
		}
		out.Rows = append(out.Rows, &statev1.TotalsRow{
			Name: r.name, ProxyId: r.proxyID, Counts: slices.Clone(r.counts[:]), Missed: t.missed(r), Reason: r.reason,
		})
	}
	return out
}

func (t *table) rank(r *row) uint64 { return r.counts.weight() + t.missed(r) }

// heaviest returns the rows, ordered by what was counted for them.
func (t *table) heaviest() []*row {
	rows := make([]*row, len(t.rows))
	for i := range t.rows {
		rows[i] = &t.rows[i]
	}
	slices.SortFunc(rows, func(a, b *row) int {
		return cmp.Or(cmp.Compare(b.counts.weight(), a.counts.weight()), strings.Compare(a.name, b.name), strings.Compare(a.proxyID, b.proxyID))
	})
	return rows
}
