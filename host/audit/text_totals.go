package audit

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/protocol/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// This file turns the parallel lists of an entry with totals into a table. If they are invalid,
// they stay facts.

func (w *wording) value(key string) string { return w.rest[key] }

// tabulate replaces the keys of a kind with rows. The period stays a fact.
func (w *wording) tabulate(kind string, rows [][]string, columns ...string) {
	for _, key := range kinds[kind] {
		if !slices.Contains([]string{"from_ms", "to_ms", "others", "others_count"}, key) {
			w.take(key)
		}
	}
	w.Columns = columns
	for _, cells := range rows {
		w.Rows = append(w.Rows, &donav1.AuditRow{Cells: cells})
	}
}

func (w *wording) flows() {
	var rows [][]string
	err := residency.EachFlow(w.value, func(f residency.Flow) {
		calls := decimal(f.Count) + choose(f.Open > 0, " ("+decimal(f.Open)+" open)", "")
		rows = append(rows, []string{
			cmp.Or(f.Caller, "unknown"), cmp.Or(f.CallerRegion, "unknown"), cmp.Or(f.EndpointRegion, "unknown"), flowResult(f), calls, decimal(f.Failed),
		})
	})
	if err == nil {
		w.tabulate(residency.KindFlow, rows, "Caller", "From region", "To region", "Result", "Calls", "Failed")
	}
}

func flowResult(f residency.Flow) string {
	switch f.Result {
	case residency.Inside:
		return "Stayed inside " + f.Boundary
	case residency.Crossing:
		return "Left " + f.Boundary + " without an exception"
	case residency.Exception:
		return "Left " + f.Boundary + " under an exception"
	case residency.Unbounded:
		return "From outside any boundary"
	case residency.Unplaced:
		return "Caller's boundary unknown"
	case residency.Unlocated:
		return "Endpoint's region unknown"
	}
	return capitalize(string(f.Result))
}

func (w *wording) gaps() {
	var rows [][]string
	err := residency.EachGap(w.value, func(g residency.Gap) {
		risk := "Calls may have left " + cmp.Or(g.Boundary, "a boundary") + choose(g.Risk == residency.MayBeExempt, " under an exception", "")
		if !g.Risk.MayLeave() {
			risk = "Only totals are affected"
		}
		var length string
		if g.FromMS == unknownBeginning {
			length = "unknown"
		} else if g.ToMS > g.FromMS {
			length = (time.Duration(g.ToMS-g.FromMS) * time.Millisecond).Round(time.Second).String()
		}
		caller := g.Caller + choose(g.Instance == "", "", " at "+g.Instance)
		rows = append(rows, []string{capitalize(asWords(string(g.Reason))), caller, g.CallerRegion, risk, length, choose(g.Count > 0, decimal(g.Count), "")})
	})
	if err == nil {
		w.tabulate(residency.KindGap, rows, "Reason", "Caller", "Region", "Effect", "Length", "Count")
	}
}

func (w *wording) exposures() {
	column := func(key string) []string { return strings.Split(w.rest[key], ",") }
	flags, variants, reasons, counts := column("flag"), column("variant"), column("reason"), column("count")
	if n := len(flags); len(variants) != n || len(reasons) != n || len(counts) != n {
		return
	}
	var rows [][]string
	for i, flag := range flags {
		rows = append(rows, []string{flag, variants[i], asWords(reasons[i]), counts[i]})
	}
	w.tabulate("flag.exposure", rows, "Flag", "Variant", "Reason", "Evaluations")
}

func decimal(n uint64) string { return strconv.FormatUint(n, 10) }
