package residencyreport

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/internal/protocol/attestindex"
	"github.com/dodona-project/dodona/internal/protocol/residency"
)

// An application that can be reached around mTLS may have had calls that nobody recorded. Those can
// have left every boundary but its own.

// placeExposures finds the boundary of each such application, and lowers its risk if there is no other.
func (r *Report) placeExposures() {
	for i := range r.Gaps {
		g := &r.Gaps[i]
		if g.Reason != residency.Exposed {
			continue
		}
		g.exposedIn = r.confirmedBoundary(*g)
		if g.staysInside(r.Boundaries) {
			g.Risk = residency.Uncounted
		}
	}
}

// confirmedBoundary returns the boundary of an exposure's region, or "". That region's networks, and
// no other's, must have contained the address, and no region may have changed since the exposure began.
func (r *Report) confirmedBoundary(g Gap) string {
	changed := slices.ContainsFunc(r.Changes, func(c Change) bool {
		definesIt := c.after != nil && c.Name == g.CallerRegion
		return (c.before != nil || definesIt) && c.TimeMS > g.FromMS
	})
	ip := regions.IP(g.Instance)
	containing := slices.DeleteFunc(slices.Clone(r.Regions), func(region attestindex.Region) bool {
		return !slices.ContainsFunc(region.Networks, func(network string) bool {
			prefix, err := netip.ParsePrefix(network)
			return err == nil && prefix.Contains(ip)
		})
	})
	if changed || len(containing) != 1 || containing[0].Name != g.CallerRegion {
		return ""
	}
	return containing[0].Boundary
}

// staysInside reports whether a gap is an exposure through which no call can have left these boundaries.
func (g Gap) staysInside(boundaries []Boundary) bool {
	return g.exposedIn != "" && !slices.ContainsFunc(boundaries, func(b Boundary) bool { return b.Name != g.exposedIn })
}

// exposureText names an application. Totals drop the addresses of many that come and go on one day.
func (g Gap) exposureText() string {
	return fmt.Sprintf("%s in %s at %s", g.Caller, cmp.Or(g.CallerRegion, "an unknown region"), cmp.Or(g.Instance, "several addresses"))
}

// exposures names the first application that could be reached around mTLS, and counts the others.
func (c conclusion) exposures() []string {
	var names []string
	for _, g := range c.Gaps {
		if g.Reason == residency.Exposed && !slices.Contains(names, g.exposureText()) {
			names = append(names, g.exposureText())
		}
	}
	if len(names) == 0 {
		return nil
	}
	subject := "Service " + names[0]
	if len(names) > 1 {
		subject += " and " + counted(uint64(len(names)-1), "other instance")
	}
	return []string{subject + " could be reached without mTLS, and such connections are not recorded."}
}
