package residency

import (
	"fmt"
	"strconv"
	"strings"
)

// An entry has several rows, which keeps the log small. Each key of its detail is a column, whose
// values are separated by commas.

// RowsPerEntry keeps an entry with the longest names below the limit of a line.
const RowsPerEntry = 80

// none stands for an empty value. No name begins with a hyphen.
const none = "-"

// A table lists the columns of one kind of row. Every row has the required ones. Undated rows,
// which hosts without open gaps wrote, have none of the others.
type table struct {
	names    []string
	required int
}

var (
	flowTable = table{required: 9, names: []string{
		"caller", "caller_region", "caller_source", "boundary", "endpoint_region", "endpoint_source", "result", "count", "failed",
		"open", "first_ms", "last_ms",
	}}
	gapTable = table{required: 5, names: []string{
		"reason", "caller", "caller_region", "count", "longest_ms",
		"instance", "boundary", "risk", "first_ms", "last_ms",
	}}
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

// Values returns the reason, the caller and its region, as [Route.Values] does.
func (g Gap) Values() []string { return nonEmpty(string(g.Reason), g.Caller, g.CallerRegion) }

// GapOf reverses [Gap.Values].
func GapOf(v []string) Gap {
	return Gap{Reason: Reason(v[0]), Caller: orEmpty(v[1]), CallerRegion: orEmpty(v[2])}
}

// FlowDetail returns the columns of an entry with these rows.
func FlowDetail(flows []Flow) map[string]string {
	rows := make([][]string, len(flows))
	for i, f := range flows {
		rows[i] = append(f.Values(), decimal(f.Count), decimal(f.Failed), decimal(f.Open), decimal(f.FromMS), decimal(f.ToMS))
	}
	return flowTable.join(rows)
}

// GapDetail returns the columns of an entry with these rows.
func GapDetail(gaps []Gap) map[string]string {
	rows := make([][]string, len(gaps))
	for i, g := range gaps {
		row := append(g.Values(), decimal(g.Count), decimal(g.LongestMS))
		row = append(row, nonEmpty(g.Instance, g.Boundary, string(g.Risk))...)
		rows[i] = append(row, decimal(g.FromMS), decimal(g.ToMS))
	}
	return gapTable.join(rows)
}

func decimal[T int64 | uint64](n T) string { return strconv.FormatUint(uint64(max(n, 0)), 10) }

// EachFlow calls fn for each row of an entry with flows. value returns a key of its detail. An
// undated row has a zero span.
func EachFlow(value func(key string) string, fn func(Flow)) error {
	return flowTable.each(value, func(r *row) {
		f := Flow{Route: RouteOf(r.values), Count: r.number(7), Failed: r.number(8)}
		if r.dated() {
			f.Open, f.Span = r.number(9), r.span(10)
		}
		if r.err == nil {
			fn(f)
		}
	})
}

// EachGap is [EachFlow] for an entry with gaps.
func EachGap(value func(key string) string, fn func(Gap)) error {
	return gapTable.each(value, func(r *row) {
		g := GapOf(r.values)
		g.Count, g.LongestMS = r.number(3), r.number(4)
		if r.dated() {
			g.Instance, g.Boundary, g.Risk = orEmpty(r.values[5]), orEmpty(r.values[6]), Risk(orEmpty(r.values[7]))
			g.Span = r.span(8)
		}
		if r.err == nil {
			fn(g)
		}
	})
}

func (t table) join(rows [][]string) map[string]string {
	detail := make(map[string]string, len(t.names))
	column := make([]string, len(rows))
	for i, name := range t.names {
		for j, row := range rows {
			column[j] = row[i]
		}
		detail[name] = strings.Join(column, ",")
	}
	return detail
}

// each calls fn with every row, until one is invalid. fn must not keep the row.
func (t table) each(value func(key string) string, fn func(*row)) error {
	names := t.names
	if value("first_ms") == "" {
		names = names[:t.required]
	}
	columns := make([]string, len(names))
	for i, name := range names {
		columns[i] = value(name)
	}
	r := &row{table: t, values: make([]string, len(names))}
	for more := true; more && r.err == nil; {
		for i := range columns {
			var continues bool
			r.values[i], columns[i], continues = cutValue(columns[i])
			if i == 0 {
				more = continues
			}
			if r.values[i] == "" || continues != more {
				return fmt.Errorf("has a missing or extra value in %s", names[i])
			}
		}
		fn(r)
	}
	return r.err
}

// cutValue is strings.Cut at a comma. Most values have only a few bytes, for which a loop is faster.
func cutValue(column string) (value, rest string, found bool) {
	for i := range len(column) {
		if column[i] == ',' {
			return column[:i], column[i+1:], true
		}
	}
	return column, "", false
}

// A row keeps an error of its conversions.
type row struct {
	table
	values []string
	err    error
}

func (r *row) dated() bool { return len(r.values) > r.required }

func (r *row) number(column int) uint64 {
	n, err := strconv.ParseUint(r.values[column], 10, 64)
	if err != nil {
		r.err = fmt.Errorf("has a non-numeric value in %s", r.names[column])
	}
	return n
}

// span reads a column and the next one.
func (r *row) span(column int) Span {
	return Span{int64(r.number(column)), int64(r.number(column + 1))}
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
