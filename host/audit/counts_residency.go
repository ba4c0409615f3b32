package audit

import (
	"strconv"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/residency"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Any host may chain these rows, also one of the previous release. That one rejects a record whose
// keys have more dimensions, so the rest of a row is in its fields.

// Flow counts calls by their regions. Calls of different intervals get separate rows, so that a late
// report does not blur the time of the others. The flow's span must be set.
func (c *Counts) Flow(f residency.Flow, interval time.Duration) {
	start := time.UnixMilli(f.FromMS)
	bucket := max(start.Truncate(interval).Unix(), start.Truncate(24*time.Hour).Unix())
	dimensions := append(f.Values(), strconv.FormatInt(bucket, 10))
	c.mergeDated(&statev1.PendingCount{
		Key:   residency.KindFlow + " " + strings.Join(dimensions, " "),
		Count: f.Count, Failed: f.Failed, Open: f.Open, FirstMs: f.FromMS, LastMs: f.ToMS,
	})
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
	isNew := c.rows[other.Key] == nil
	row := c.row(other.Key)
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
	g := residency.GapOf(dimensions)
	g.Instance, g.Boundary, g.Risk = row.Instance, row.Boundary, residency.Risk(row.Risk)
	g.Count, g.LongestMS, g.FromMS, g.ToMS = row.Count, row.ConfigVersion, row.FirstMs, row.LastMs
	return g
}
