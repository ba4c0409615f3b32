package comparison

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/dodona-project/dodona/internal/classify"
)

// A ledger table has a row for each page, or for each client of a page, sorted by a hash of 4
// bytes. These are the offsets in the rest of a row.
const (
	colServed = iota // counters of stable's responses
	colRedirected
	colFailed
	colRejected
	colRecent // a bit for each of stable's last eight responses that failed or was rejected, the latest lowest
	colFlags
	colRank // 4 bytes, big-endian; the rows with the lowest rank are evicted

	ledgerRowLen = hashLen + colRank + 4
)

// The bits of colFlags.
const (
	flagRoute        = 1 << iota // the row covers all pages of a route
	flagHasQueries               // the route's pages also have rows
	flagWorkedBefore             // on stable, as a proxy remembers
	flagCanaryTried
	flagCanaryServed
	flagCanaryRedirected // within the site
	flagCanaryLeftSite
	flagFreshSuccess // the client has succeeded on stable, and has not failed on the canary since
)

const (
	maxPageRows   = 1024
	maxClientRows = 512
)

// A ledgerRow points into its table until the next insertion. Its reading methods accept nil.
type ledgerRow []byte

// combine derives the key of a page from its route and query, or that of a client from its page.
func combine(first, second uint32) uint32 { return first ^ second*0x9e3779b1 }

func lookUp(table []byte, key uint32) ledgerRow {
	return findRow(table, ledgerRowLen, binary.BigEndian.AppendUint32(make([]byte, 0, hashLen), key))
}

// touch returns a row, which it inserts if necessary, and raises its rank.
func touch(table *[]byte, maxRows int, key, rank uint32) ledgerRow {
	if len(*table) >= maxRows*ledgerRowLen {
		*table = evictQuarter(*table)
	}
	row := ledgerRow(addRow(table, ledgerRowLen, binary.BigEndian.AppendUint32(make([]byte, 0, hashLen), key)))
	binary.BigEndian.PutUint32(row[colRank:], max(rank, row.rank()))
	return row
}

func rowsOf(table []byte) (rows []ledgerRow) {
	for ; len(table) >= ledgerRowLen; table = table[ledgerRowLen:] {
		rows = append(rows, table[hashLen:ledgerRowLen])
	}
	return rows
}

func evictQuarter(table []byte) (kept []byte) {
	var ranks []uint32
	for _, row := range rowsOf(table) {
		ranks = append(ranks, row.rank())
	}
	cutoff := slices.Sorted(slices.Values(ranks))[len(ranks)/4]
	for i, rank := range ranks {
		if rank > cutoff {
			kept = append(kept, table[i*ledgerRowLen:][:ledgerRowLen]...)
		}
	}
	return kept
}

func (r ledgerRow) rank() uint32 { return binary.BigEndian.Uint32(r[colRank:]) }

func (r ledgerRow) count(column int) uint32 {
	if r == nil {
		return 0
	}
	return uint32(r[column])
}

func (r ledgerRow) has(flag uint32) bool { return r.count(colFlags)&flag != 0 }

// addStable counts one of stable's responses in a column.
func (r ledgerRow) addStable(column int) {
	if r[column] == math.MaxUint8 {
		halve(r[:colRecent])
	}
	r[column]++
	r[colRecent] <<= 1
	if column == colFailed || column == colRejected {
		r[colRecent] |= 1
	}
}

// failedLast reports whether each of stable's last n responses failed or was rejected.
func (r ledgerRow) failedLast(n int) bool {
	mask := uint32(1)<<n - 1
	return r.count(colRecent)&mask == mask
}

// onStable returns how often stable did better than the responses of a column, and how often it
// responded alike.
func (r ledgerRow) onStable(column int) (better, alike uint32) {
	better = r.count(colServed)
	if column != colRedirected {
		better += r.count(colRedirected)
	}
	return better, r.count(column)
}

// worksOnCanary includes a page whose purpose is to redirect, such as a checkout or a logout.
func (r ledgerRow) worksOnCanary() bool {
	usualRedirect := r.has(flagCanaryLeftSite) || r.has(flagCanaryRedirected) && r.count(colServed) == 0
	return r.has(flagCanaryServed) || usualRedirect && r.count(colRedirected) > 0
}

// columnOf reduces a symptom to what the ledger distinguishes. Any response with status 200 may
// be intended, so only the statistical tests evaluate those.
func columnOf(s classify.Symptom, toLocalhost bool) int {
	switch {
	case s == classify.Failure:
		return colFailed
	case s < classify.Redirect, s == classify.Redirect && toLocalhost:
		return colRejected
	case s == classify.Redirect:
		return colRedirected
	}
	return colServed
}
