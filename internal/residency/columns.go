package residency

import (
	"fmt"
	"strconv"
	"strings"
)

// An entry has several rows, which keeps the log small. Each key of its detail is a column, whose
// values are separated by commas.

// RowsPerEntry keeps an entry with the longest names below the limit of a line.
const RowsPerEntry = 100

// none stands for an empty value. No name begins with a hyphen.
const none = "-"

var (
	flowColumns = []string{"caller", "caller_region", "caller_source", "boundary", "endpoint_region", "endpoint_source", "result", "count", "failed"}
	gapColumns  = []string{"reason", "caller", "caller_region", "count", "longest_ms"}
)

// Values returns the fields in the order of their columns. None is empty or has a space.
func (r Route) Values() []string {
	return nonEmpty(r.Caller, r.CallerRegion, string(r.CallerSource), r.Boundary, r.EndpointRegion, string(r.EndpointSource), string(r.Result))
}

// RouteOf reverses [Route.Values].
func RouteOf(v []string) Route {
	return Route{
		Caller: orEmpty(v[0]), CallerRegion: orEmpty(v[1]), CallerSource: Source(v[2]), Boundary: orEmpty(v[3]),
		EndpointRegion: orEmpty(v[4]), EndpointSource: Source(v[5]), Result: Result(v[6]),
	}
}

// Values returns the fields that are not numbers, as [Route.Values] does.
func (g Gap) Values() []string { return nonEmpty(string(g.Reason), g.Caller, g.CallerRegion) }

// GapOf reverses [Gap.Values].
func GapOf(v []string, count, longestMS uint64) Gap {
	return Gap{Reason: Reason(v[0]), Caller: orEmpty(v[1]), CallerRegion: orEmpty(v[2]), Count: count, LongestMS: longestMS}
}

// FlowDetail returns the detail of a [KindFlow] entry, without its period.
func FlowDetail(flows []Flow) map[string]string {
	rows := make([][]string, len(flows))
	for i, f := range flows {
		rows[i] = append(f.Values(), strconv.FormatUint(f.Count, 10), strconv.FormatUint(f.Failed, 10))
	}
	return joinColumns(flowColumns, rows)
}

// GapDetail returns the detail of a [KindGap] entry, without its period.
func GapDetail(gaps []Gap) map[string]string {
	rows := make([][]string, len(gaps))
	for i, g := range gaps {
		rows[i] = append(g.Values(), strconv.FormatUint(g.Count, 10), strconv.FormatUint(g.LongestMS, 10))
	}
	return joinColumns(gapColumns, rows)
}

// EachFlow calls fn for each row of a [KindFlow] entry. value returns a key of its detail.
func EachFlow(value func(key string) string, fn func(Flow)) error {
	return eachRow(flowColumns, value, func(v []string, count, failed uint64) { fn(Flow{RouteOf(v), count, failed}) })
}

// EachGap calls fn for each row of a [KindGap] entry. value returns a key of its detail.
func EachGap(value func(key string) string, fn func(Gap)) error {
	return eachRow(gapColumns, value, func(v []string, count, longestMS uint64) { fn(GapOf(v, count, longestMS)) })
}

func joinColumns(names []string, rows [][]string) map[string]string {
	detail := make(map[string]string, len(names))
	column := make([]string, len(rows))
	for i, name := range names {
		for j, row := range rows {
			column[j] = row[i]
		}
		detail[name] = strings.Join(column, ",")
	}
	return detail
}

// eachRow reads columns of which the last two are numbers. fn must not keep the slice.
func eachRow(names []string, value func(key string) string, fn func(row []string, first, second uint64)) error {
	columns := make([]string, len(names))
	for i, name := range names {
		columns[i] = value(name)
	}
	row := make([]string, len(names))
	for more := true; more; {
		for i := range columns {
			var continues bool
			row[i], columns[i], continues = strings.Cut(columns[i], ",")
			if i == 0 {
				more = continues
			}
			if row[i] == "" || continues != more {
				return fmt.Errorf("has a missing or extra value in %s", names[i])
			}
		}
		first, firstErr := strconv.ParseUint(row[len(row)-2], 10, 64)
		second, secondErr := strconv.ParseUint(row[len(row)-1], 10, 64)
		if firstErr != nil || secondErr != nil {
			return fmt.Errorf("has a non-numeric value in %s", strings.Join(names[len(names)-2:], " or "))
		}
		fn(row, first, second)
	}
	return nil
}

func nonEmpty(values ...string) []string {
	for i, v := range values {
		if v == "" {
			values[i] = none
		}
	}
	return values
}

func orEmpty(value string) string {
	if value == none {
		return ""
	}
	return value
}
