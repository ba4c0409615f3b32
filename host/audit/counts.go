package audit

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/internal/protocol/residency"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Counts accumulates what clients reported about one service. Dimensions must not
// contain spaces. The zero value is empty.
type Counts struct {
	rows    map[string]*statev1.PendingCount
	bytes   int // estimated size of the rows
	changed bool
}

// Reasons for a stats.gap summary.
const (
	GapClient  = "client"     // the client skipped sequence numbers
	GapTime    = "time"       // items arrived too late, or the client's clock is wrong
	gapFull    = "store_full" // there was no space for more counters
	gapCorrupt = "corrupt"    // a record of pending counts was unreadable
)

// Decision counts n residency decisions.
func (c *Counts) Decision(decision, allowedRegions, region, rule string, version, n uint64) {
	c.addJoined(version, n, "call.decision", decision, allowedRegions, region, rule)
}

// Exposure counts n evaluations of a flag.
func (c *Counts) Exposure(flag, variant, reason string, version, n uint64) {
	c.addJoined(version, n, "flag.exposure", flag, variant, reason)
}

// XDSCaller notes an actor that uses xDS and therefore reports no decisions.
func (c *Counts) XDSCaller(actor string) { c.add("xds.callers "+actor, 0, 1) }

// Gap counts n reports that were lost, entirely or in part.
func (c *Counts) Gap(reason string, n uint64) { c.add(gapPrefix+reason, 0, n) }

const gapPrefix = "stats.gap "

// addJoined allocates the key only if its row is new.
func (c *Counts) addJoined(version, n uint64, kind string, values ...string) {
	key := append(make([]byte, 0, 128), kind...)
	for _, value := range values {
		key = append(append(key, ' '), value...)
	}
	if row := c.rows[string(key)]; row != nil {
		c.increase(row, version, n)
	} else {
		c.add(string(key), version, n)
	}
}

func (c *Counts) add(key string, version, n uint64) { c.increase(c.row(key), version, n) }

// merge adds a row of other counts.
func (c *Counts) merge(other *statev1.PendingCount) {
	kind, _, _ := strings.Cut(other.Key, " ")
	if kind == residency.KindFlow || kind == residency.KindGap {
		c.mergeDated(other)
		return
	}
	c.add(other.Key, other.ConfigVersion, other.Count)
}

// row returns the row of a key, which it creates if needed.
func (c *Counts) row(key string) *statev1.PendingCount {
	row := c.rows[key]
	if row == nil {
		if c.rows == nil {
			c.rows = map[string]*statev1.PendingCount{}
		}
		row = &statev1.PendingCount{Key: key}
		c.rows[key] = row
		c.bytes += len(key) + rowOverhead
	}
	return row
}

func (c *Counts) increase(row *statev1.PendingCount, version, n uint64) {
	c.changed = true
	row.Count += min(n, ^row.Count) // saturates: a client chooses the size of a gap
	row.ConfigVersion = max(row.ConfigVersion, version)
}

func (c *Counts) sorted() []*statev1.PendingCount {
	return slices.SortedFunc(maps.Values(c.rows), func(a, b *statev1.PendingCount) int { return strings.Compare(a.Key, b.Key) })
}

// dimensions is how many values follow each kind in a row's key.
var dimensions = map[string]int{
	"call.decision": 4, "flag.exposure": 3, "stats.gap": 1, "xds.callers": 1, residency.KindFlow: 8, residency.KindGap: 3,
}

func invalidRow(row *statev1.PendingCount) bool {
	kind, rest, _ := strings.Cut(row.GetKey(), " ")
	return rest == "" || strings.Count(rest, " ")+1 != dimensions[kind]
}

// These keep an entry with the longest names below MaxLine.
const (
	exposuresPerEntry = 200
	callersPerEntry   = 25
)

// entries returns the summary entries, without actor and period.
func (c *Counts) entries() (entries []Entry) {
	var exposures [][]string
	var callers []string
	var flows []residency.Flow
	var gaps []residency.Gap
	for _, row := range c.sorted() {
		f := strings.Split(row.Key, " ")
		version, count := strconv.FormatUint(row.ConfigVersion, 10), strconv.FormatUint(row.Count, 10)
		switch f[0] {
		case "call.decision":
			entries = append(entries, Entry{Kind: f[0], Detail: map[string]string{
				"decision": f[1], "allowed_regions": f[2], "endpoint_region": f[3], "rule_id": f[4], "config_version": version, "count": count,
			}})
		case "stats.gap":
			entries = append(entries, Entry{Kind: f[0], Detail: map[string]string{"reason": f[1], "missing": count}})
		case "xds.callers":
			callers = append(callers, f[1])
		case residency.KindFlow:
			flows = append(flows, flowOf(f[1:], row))
		case residency.KindGap:
			gaps = append(gaps, gapOf(f[1:], row))
		default:
			exposures = append(exposures, []string{f[1], f[2], f[3], version, count})
		}
	}
	for rows := range slices.Chunk(exposures, exposuresPerEntry) {
		detail := map[string]string{}
		for i, name := range []string{"flag", "variant", "reason", "config_version", "count"} {
			column := make([]string, len(rows))
			for j, row := range rows {
				column[j] = row[i]
			}
			detail[name] = Value(column)
		}
		entries = append(entries, Entry{Kind: "flag.exposure", Detail: detail})
	}
	for actors := range slices.Chunk(callers, callersPerEntry) {
		entries = append(entries, Entry{Kind: "xds.callers", Detail: map[string]string{"callers": Value(actors), "note": "no per-decision records"}})
	}
	for rows := range slices.Chunk(flows, residency.RowsPerEntry) {
		entries = append(entries, Entry{Kind: residency.KindFlow, Detail: residency.FlowDetail(rows)})
	}
	for rows := range slices.Chunk(gaps, residency.RowsPerEntry) {
		entries = append(entries, Entry{Kind: residency.KindGap, Detail: residency.GapDetail(rows)})
	}
	return entries
}
