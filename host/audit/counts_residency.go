package audit

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/protocol/residency"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Flow counts calls by their regions. Calls of different intervals get separate rows, so that a late
// report does not blur the time of the others. The flow's span must be set.
func (c *Counts) Flow(f residency.Flow, interval time.Duration) {
	dimensions := append(f.Values(), intervalOf(f.FromMS, interval)+"-"+intervalOf(f.ToMS, interval))
	c.mergeDated(&statev1.PendingCount{
		Key:   residency.KindFlow + " " + strings.Join(dimensions, " "),
		Count: f.Count, Failed: f.Failed, Open: f.Open, FirstMs: f.FromMS, LastMs: f.ToMS,
	})
}

// intervalOf names the interval that has a time. A new one begins with each day in UTC.
func intervalOf(unixMS int64, interval time.Duration) string {
	at := time.UnixMilli(unixMS)
	return strconv.FormatInt(max(at.Truncate(interval).Unix(), at.Truncate(24*time.Hour).Unix()), 10)
}

// ResidencyGap adds a gap in the flows. Its span and its risk must be set.
func (c *Counts) ResidencyGap(g residency.Gap) {
	c.mergeDated(&statev1.PendingCount{
		Key:   residency.KindGap + " " + strings.Join(g.Values(), " "),
		Count: g.Count, ConfigVersion: g.LongestMS, FirstMs: g.FromMS, LastMs: g.ToMS,
		Instance: g.Instance, Boundary: g.Boundary, Risk: string(g.Risk),
	})
}

// mergeDated adds the row of a flow or a gap.
func (c *Counts) mergeDated(other *statev1.PendingCount) {
	key := other.Key
	if strings.HasPrefix(key, residency.KindGap+" ") {
		key = c.gapKey(other)
	}
	isNew := c.rows[key] == nil
	row := c.row(key)
	gap := gapOf(anyGap, other)
	if !isNew {
		gap.Merge(gapOf(anyGap, row))
	}
	row.Instance, row.Boundary, row.FirstMs, row.LastMs = gap.Instance, gap.Boundary, gap.FromMS, gap.ToMS
	if other.Risk != "" || row.Risk != "" {
		row.Risk = string(gap.Risk)
	}
	residency.Add(&row.Failed, other.Failed)
	row.Open = max(row.Open, other.Open)
	c.increase(row, other.ConfigVersion, other.Count)
}

// Gaps with the same dimensions share a row only if they have the same risk and boundary, and are
// close in time. Otherwise one would make the time between them, or the other one, look worse. The
// keys of further rows end in gapRowMark and a number, and the last row takes whatever remains.
const (
	gapRowMark    = "@"
	maxGapRows    = 16
	gapDistanceMS = 60_000
)

// gapKey returns the key of the row to which a gap is added.
func (c *Counts) gapKey(gap *statev1.PendingCount) string {
	base := withoutRowMark(gap.Key)
	key := base
	for n := 1; n < maxGapRows; n++ {
		if row := c.rows[key]; row == nil || sharesRow(row, gap) {
			break
		}
		key = base + gapRowMark + strconv.Itoa(n)
	}
	return key
}

func sharesRow(a, b *statev1.PendingCount) bool {
	near := a.FirstMs <= b.LastMs+gapDistanceMS && b.FirstMs <= a.LastMs+gapDistanceMS
	return near && a.Risk == b.Risk && a.Boundary == b.Boundary
}

// withoutRowMark takes a key or its last dimension, which is a region and cannot contain the mark.
func withoutRowMark(key string) string {
	if at := strings.LastIndex(key, gapRowMark); at > strings.LastIndex(key, " ") {
		return key[:at]
	}
	return key
}

var anyGap = residency.Gap{}.Values()

func flowOf(dimensions []string, row *statev1.PendingCount) residency.Flow {
	f := residency.Flow{Route: residency.RouteOf(dimensions), Count: row.Count, Failed: row.Failed, Open: row.Open}
	f.FromMS, f.ToMS = row.FirstMs, row.LastMs
	if dimensions[len(dimensions)-1] == "failed" { // an undated row has its outcome in place of the interval
		f.Failed = f.Count
	}
	return f
}

func gapOf(dimensions []string, row *statev1.PendingCount) residency.Gap {
	dimensions = slices.Clone(dimensions)
	dimensions[len(dimensions)-1] = withoutRowMark(dimensions[len(dimensions)-1])
	g := residency.GapOf(dimensions)
	g.Instance, g.Boundary, g.Risk = row.Instance, row.Boundary, residency.Risk(row.Risk)
	g.Count, g.LongestMS, g.FromMS, g.ToMS = row.Count, row.ConfigVersion, row.FirstMs, row.LastMs
	return g
}
