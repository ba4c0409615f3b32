package residencyreport

import "slices"

// Recent reports on all boundaries, for a period that reaches back a fixed time. If every boundary
// began within that time, the period begins with them, as the default period of a set does.
func (c *Collector) Recent() (*Report, error) {
	r, err := c.Report("")
	if err != nil {
		return nil, err
	}
	if len(r.Boundaries) == 0 || slices.ContainsFunc(r.Boundaries, r.predatesPeriod) {
		return r, nil
	}
	c.asked.FromMS = 0
	return c.Report("")
}

// predatesPeriod is false only if the period's changes show when a boundary began.
func (r *Report) predatesPeriod(b Boundary) bool {
	return !slices.ContainsFunc(r.Gaps, func(g Gap) bool {
		absent := g.Reason == gapNoBoundary && g.Boundary == b.Name
		return absent && g.FromMS == r.FromMS && g.ToMS < r.ToMS
	})
}
