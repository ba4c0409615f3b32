package attestset

import (
	"errors"
	"slices"

	"github.com/dodona-project/dodona/internal/protocol/attestindex"
	"github.com/dodona-project/dodona/internal/protocol/residency"
)

// A total has the rows of all its entries in @totals.
type total struct {
	residency.Total
	seq uint64 // of its first entry in @totals
}

// A totalReader joins the entries of each total.
type totalReader struct {
	entry   residency.Entry
	partial *total
	begun   bool
}

// read returns the total that an entry completes, or nil.
func (r *totalReader) read(seq uint64, line []byte) (*total, error) {
	if err := r.entry.Parse(seq, line); err != nil {
		return nil, err
	}
	part, err := residency.ReadTotal(&r.entry)
	if err != nil {
		return nil, err
	}
	t := r.partial
	switch {
	case t == nil && part.Part > 1 && !r.begun:
		return nil, nil // its beginning has expired
	case t == nil && part.Part == 1:
		t = &total{part, seq}
	case t != nil && part.Range == t.Range && part.Part == t.Part+1:
		t.Append(part.Summary)
		t.Part++
	default:
		return nil, errors.New("does not continue the total before it")
	}
	r.begun, r.partial = true, t
	if t.Part < t.Parts {
		return nil, nil
	}
	r.partial = nil
	return t, nil
}

// straddles reports whether only the minutes can show which of the total's calls are in the period.
func (t *total) straddles(asked attestindex.Asked) bool {
	return slices.ContainsFunc(t.Flows, func(f residency.Flow) bool { return straddles(f.Span, asked) })
}

// straddles reports whether a row may merge rows from inside and outside the period. Merged rows
// all begin on one UTC day and all end on one, so an edge at midnight divides none of them.
func straddles(row residency.Span, asked attestindex.Asked) bool {
	const day = residency.DayMS
	period := asked.Span()
	from, to := period.FromMS, period.ToMS
	dividedByStart := row.FromMS < from && from%day != 0 && row.ToMS/day == from/day
	dividedByEnd := to < row.ToMS && (to+1)%day != 0 && row.FromMS/day == to/day
	return row.Overlaps(period) && (dividedByStart || dividedByEnd)
}

// eachWithoutMinutes passes on the rows of a total whose minutes are unavailable. A row that
// straddles the period becomes a gap.
func (t *total) eachWithoutMinutes(asked attestindex.Asked, rows residency.Rows) {
	known := residency.Summary{Gaps: slices.Clone(t.Gaps), Changes: t.Changes}
	for _, f := range t.Flows {
		if !straddles(f.Span, asked) {
			known.Flows = append(known.Flows, f)
			continue
		}
		gap := residency.Gap{Reason: residency.Unavailable, Risk: residency.MayCross, Span: f.Span}
		if f.Result == residency.Inside || f.Result == residency.Unbounded {
			gap.Risk = residency.Uncounted
		}
		known.Gaps = append(known.Gaps, gap)
	}
	known.Each(rows)
}
