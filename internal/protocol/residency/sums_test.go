package residency

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
)

var toUS = Route{Caller: "front", CallerRegion: "eu", CallerSource: Checked, Boundary: "eu", EndpointRegion: "us", EndpointSource: Checked, Result: Crossing}

func TestFlowsAreMergedByTheDaysThatTheyConcern(t *testing.T) {
	var sums Sums
	for _, span := range []Span{{DayMS + 5, DayMS + 6}, {10, 20}, {DayMS - 1, DayMS + 1}, {DayMS + 9, 2*DayMS - 1}, {30, 40}} {
		sums.Flow(Flow{Route: toUS, Count: 2, Failed: 1, Open: uint64(span.FromMS % 7), Span: span})
	}
	sums.Flow(Flow{Route: toUS, Count: math.MaxUint64, Span: Span{DayMS - 2, DayMS}})
	want := []Flow{
		{Route: toUS, Count: 4, Failed: 2, Open: 3, Span: Span{10, 40}},
		{Route: toUS, Count: math.MaxUint64, Failed: 1, Open: (DayMS - 1) % 7, Span: Span{DayMS - 2, DayMS + 1}},
		{Route: toUS, Count: 4, Failed: 2, Open: max((DayMS+5)%7, (DayMS+9)%7), Span: Span{DayMS + 5, 2*DayMS - 1}},
	}
	if got := sums.Summary().Flows; !slices.Equal(got, want) {
		t.Errorf("got %+v\nwant %+v", got, want)
	}
}

func TestGapsAreMergedOnlyWhereTheyTouch(t *testing.T) {
	const minute = 60_000
	gap := func(from, to int64, count uint64, risk Risk) Gap {
		return Gap{Reason: Disconnected, Caller: "front", Instance: "pod-1", Risk: risk, Count: count, Span: Span{from * minute, to * minute}}
	}
	var sums Sums
	for _, g := range []Gap{gap(60, 61, 1, MayCross), gap(1, 2, 1, MayCross), gap(3, 4, 1, MayCross), gap(2, 3, 1, Uncounted)} {
		sums.Gap(g)
	}
	want := []Gap{gap(1, 4, 2, MayCross), gap(60, 61, 1, MayCross), gap(2, 3, 1, Uncounted)}
	if got := sums.Summary().Gaps; !slices.Equal(got, want) {
		t.Errorf("got %+v\nwant %+v", got, want)
	}

	sums = Sums{}
	var all []Gap
	for i := range int64(200) {
		all = append(all, gap(1+i*7919%1400, 1+i*7919%1400, 1, MayCross))
		sums.Gap(all[i])
	}
	rows, count := sums.Summary().Gaps, uint64(0)
	for _, row := range rows {
		count += row.Count
	}
	if len(rows) > maxSpans || count != 200 {
		t.Errorf("%d rows count %d gaps", len(rows), count)
	}
	for _, g := range all {
		if !slices.ContainsFunc(rows, func(row Gap) bool { return row.Contains(g.Span) }) {
			t.Errorf("no row covers %v", g.Span)
		}
	}
}

func entryOf(t *testing.T, kind string, detail map[string]string) *Entry {
	t.Helper()
	text, err := json.Marshal(detail)
	if err != nil || len(text) > 60<<10 {
		t.Fatalf("a detail of %d bytes: %v", len(text), err)
	}
	e := new(Entry)
	line := fmt.Appendf(nil, `{"v":"dona-audit-v1","seq":1,"time_ms":99,"service":"x","kind":%q,"actor":"host:a","detail":%s,"evidence":[]}`, kind, text)
	if err := e.Parse(1, line); err != nil {
		t.Fatal(err)
	}
	return e
}

func TestALargeTotalIsReadAsItWasWritten(t *testing.T) {
	var sums Sums
	for i := range 500 {
		route := toUS
		route.Caller = fmt.Sprintf("%0128d", i)
		sums.Flow(Flow{Route: route, Count: 1, Span: Span{50, 60}})
		sums.Gap(Gap{Reason: XDS, Caller: strings.Repeat("x", 1000) + route.Caller, Span: Span{7, 8}})
	}
	sums.Change(Change{3, 70, KindForget, "admin", map[string]string{"count": "2", "reason": strings.Repeat("\x01", 9000)}})
	covered := Range{"web", 1, 9, "ab", 80}
	kinds, details := TotalEntries(covered, sums.Summary())
	var got Summary
	for i, kind := range kinds {
		total, err := ReadTotal(entryOf(t, kind, details[i]))
		isPart := total.Part == uint64(i+1) && total.Parts == uint64(len(kinds))
		isOfRange := total.Range == covered && total.Span == Span{7, 80}
		if err != nil || !isPart || !isOfRange {
			t.Fatalf("entry %d: %v, %v, part %d of %d: %v", i, total.Range, total.Span, total.Part, total.Parts, err)
		}
		got.Append(total.Summary)
	}
	if len(got.Flows) != 500 || !got.Equal(sums.Summary()) {
		t.Error("the rows differ")
	}
	if kinds, _ := TotalEntries(covered, Summary{}); len(kinds) > 0 {
		t.Errorf("a range without rows has the entries %v", kinds)
	}
	for key, value := range map[string]string{"last_seq": "0", "part": "999", "count": "x", "chain": "", "from_ms": ""} {
		was := details[0][key]
		details[0][key] = value
		if _, err := ReadTotal(entryOf(t, kinds[0], details[0])); err == nil {
			t.Errorf("%s %q was accepted", key, value)
		}
		details[0][key] = was
	}
}

func TestInvalidRowsAreAGap(t *testing.T) {
	var sums Sums
	sums.Add(entryOf(t, KindFlow, map[string]string{"caller": "front", "from_ms": "5", "to_ms": "9"}))
	if got, want := sums.Summary().Gaps, []Gap{{Reason: Unavailable, Risk: MayCross, Span: Span{5, 9}}}; !slices.Equal(got, want) {
		t.Errorf("got %+v", got)
	}
}
