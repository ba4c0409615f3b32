package attestcmd

import (
	"fmt"
	"html"
	"math"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/residency/residencyreport"
	"github.com/dodona-project/dodona/internal/protocol/attestindex"
	"github.com/dodona-project/dodona/internal/protocol/residency"
)

func TestConclusion(t *testing.T) {
	const (
		all      = "All 1,000 recorded calls from inside boundary eu stayed inside it."
		cannot   = "This report cannot tell whether calls left boundary eu. "
		none     = cannot + "Of 1,000 recorded calls, none is known to have left. "
		oneMore  = cannot + "Of 1,012 recorded calls, none is known to have left. "
		twelve   = "Of 1,012 recorded calls from inside boundary eu, 12 "
		doubtful = "The origin or destination of 12 calls is unproven."
		declared = "No network confirms the declared regions of 12 calls."
		minimum  = "No call left boundary eu. At least 1,000 calls stayed inside it. The totals are a minimum, because the record has gaps."
		unseen   = none + "Calls from front (10.1.0.7) in eu-west may have left unseen from 15 Jun 2026 00:00:00 to 00:10:00 UTC."
	)
	row := func(row string) func(*cluster) { return func(c *cluster) { c.calls("pay", row, 12) } }
	gapIn := func(boundary string, reason residency.Reason, risk residency.Risk) func(*cluster) {
		g := residency.Gap{Reason: reason, Caller: "front", CallerRegion: "eu-west", Instance: "10.1.0.7", Boundary: boundary, Risk: risk, Count: 1}
		g.Span = spanFrom(15, 10*time.Minute)
		return func(c *cluster) { c.gap(g) }
	}
	gap := func(reason residency.Reason, risk residency.Risk) func(*cluster) { return gapIn("eu", reason, risk) }
	for _, tc := range []struct {
		name             string
		change           func(*cluster)
		verdict          residencyreport.Verdict
		code             int
		conclusion, page string
	}{
		{"clean", func(*cluster) {}, "contained", 0, all, "the totals are complete"},
		{"crossing", row(leavesEU), "crossed", 5, twelve + "left it without an exception. No other call left it.", "Left without an exception: 12 calls"},
		{"exception", row("front eu-west network eu us-east network exception"), "exception", 0,
			twelve + "left it under an exception. No other call left it.", "Left under an exception: 12 calls"},
		{"transition", row("front eu-west network eu us-east network transition"), "transition", 0,
			twelve + "went outside while a rule was changing. No other call left it.", "during a rule change: 12 calls"},
		{"unlocated", row("front eu-west network eu - unknown unlocated"), "unproven", 11, oneMore + doubtful, "Destination unknown: 12 calls"},
		{"unplaced", row("front eu-wset undefined - us-east network unplaced"), "unproven", 11, none + doubtful, "Caller in no known region: 12 calls"},
		{"unplaced, to an endpoint inside", row("front eu-wset undefined - eu-west network unplaced"), "unproven", 0, none + doubtful, "Caller in no known region"},
		{"conflict inside", row("front eu-west conflict eu eu-west network inside"), "unproven", 0, oneMore + doubtful, "region in doubt: 12 calls"},
		{"conflict outside", row("front us-east conflict - us-east network unbounded"), "unproven", 0, none + doubtful, "region in doubt: 12 calls"},
		{"silent", row("front eu-west network eu eu-west silent inside"), "unproven", 0, oneMore + doubtful, "Destination out of contact: 12 calls"},
		{"declared endpoint", row("front eu-west network eu eu-west declared inside"), "unproven", 0, oneMore + declared, "Inside by declaration only: 12 calls"},
		{"declared caller", row("front eu-west declared eu eu-west network inside"), "unproven", 0, oneMore + declared, "Inside by declaration only: 12 calls"},
		{"declared caller outside", row("front us-east declared - us-east network unbounded"), "unproven", 0, none + declared, "Unrestricted by declaration only: 12 calls"},
		{"a later version's result", row("front eu-west network eu eu-west network tunneled"), "unproven", 11, oneMore + doubtful, "Not understood: 12 calls"},
		{"a killed caller", gap(residency.Disconnected, residency.Uncounted), "nothing_left", 0, minimum, "front (10.1.0.7) in eu-west"},
		{"a caller with looser rules", gap(residency.Disconnected, residency.MayCross), "unproven", 11, unseen, "Callers that lost contact"},
		{"a caller with an exception", gap(residency.Disconnected, residency.MayBeExempt), "unproven", 11, unseen, "may have left under an exception"},
		{"a caller of another boundary", gapIn("ch", residency.Disconnected, residency.MayCross), "nothing_left", 0, minimum, "Calls may have left"},
		{"a caller of any boundary", gapIn("", residency.LostCalls, residency.MayCross), "unproven", 11, unseen, "Calls were not recorded"},
		{"xds", gap(residency.XDS, residency.Uncounted), "nothing_left", 0, minimum, "had stopped when it closed its connection"},
		{"a later version's gap", gap("eclipse", "dusk"), "unproven", 11, unseen, "Another kind of gap: eclipse"},
		{"lost reports", func(c *cluster) { c.write("pay", "stats.gap", map[string]string{"missing": "2"}) }, "nothing_left", 0, minimum, "Reports were lost"},
		{"xds callers", func(c *cluster) { c.write("pay", "xds.callers", map[string]string{"callers": "a,b"}) }, "nothing_left", 0, minimum, "b calling pay"},
		{"restored store", func(c *cluster) {
			c.write("@host", "store.adopt", c.lastMinute(map[string]string{"generation": "2"}))
		}, "unproven", 11, none + "Dodona's database lost data, so calls may have left unseen after 19 Jun 2026 23:59:01 UTC.", "restored or replaced"},
		{"undated calls", func(c *cluster) {
			detail := residency.FlowDetail([]residency.Flow{{Route: residency.RouteOf(strings.Fields(insideEU)), Count: 12}})
			for _, column := range []string{"open", "first_ms", "last_ms"} {
				delete(detail, column)
			}
			c.write("pay", residency.KindFlow, c.lastMinute(detail))
		}, "unproven", 11, oneMore + "An earlier release of Dodona kept the record, so calls may have left unseen after 19 Jun 2026 23:59:01 UTC.", "did not keep track"},
		{"a region joins", func(c *cluster) {
			c.setRegion("us-east", "eu")
			c.day(21)
		}, "unproven", 0, none + "Regions joined or left boundary eu during the period.", "Region us-east was moved from no boundary to boundary eu."},
		{"the boundary ends", func(c *cluster) {
			c.deleteRegion("eu-west")
			c.setRegion("eu-central", "")
			c.day(21)
		}, "unproven", 11, none + "Boundary eu did not exist after 20 Jun 2026 00:00:00 UTC.", "Region eu-west, which was in boundary eu, was deleted."},
		{"another boundary is crossed", func(c *cluster) {
			c.setRegion("zurich", "ch")
			c.calls("pay", "front zurich network ch us-east network crossing", 12)
		}, "contained", 0, all, "about boundary eu only"},
		{"overflow", func(c *cluster) {
			c.calls("pay", leavesEU, math.MaxUint64)
			c.calls("pay", leavesEU, 1)
		}, "crossed", 5, "Of 18,446,744,073,709,551,615 recorded calls from inside boundary eu, 18,446,744,073,709,551,615 left it without an exception. No other call left it.", "Calls left"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newShop(t)
			tc.change(c)
			r, page := c.report(c.fetch(), tc.code, "--boundary", "eu")
			if r.Verdict != tc.verdict || r.Conclusion != tc.conclusion {
				t.Errorf("%s: %s\nwant %s: %s", r.Verdict, r.Conclusion, tc.verdict, tc.conclusion)
			}
			if !strings.Contains(page, html.EscapeString(r.Conclusion)) || !strings.Contains(page, tc.page) {
				t.Errorf("the page lacks the conclusion or %q", tc.page)
			}
		})
	}
}

// spanFrom begins with a day in June.
func spanFrom(day int, length time.Duration) residency.Span {
	start := june.AddDate(0, 0, day-1)
	return residency.Span{FromMS: start.UnixMilli(), ToMS: start.Add(length).UnixMilli()}
}

func TestOnlyACrossingFailsWithoutABoundary(t *testing.T) {
	c := newShop(t)
	c.gap(residency.Gap{Reason: residency.Disconnected, Risk: residency.MayCross, Span: spanFrom(15, time.Hour)})
	dir := c.fetch()
	c.verify(dir).expect(t, 0, "cannot tell")
	c.verify(dir, "--boundary", "eu").expect(t, 11, "fetch with --from 2026-06-15T01:00:01Z")
	c.calls("pay", leavesEU, 33)
	c.verify(c.fetch()).expect(t, 5, "calls that left a boundary without an exception: 33")
}

func TestDefaultPeriodBeginsWithTheBoundary(t *testing.T) {
	c := newCluster(t)
	conclusion := func(want string, flags ...string) {
		t.Helper()
		if r, _ := c.report(c.fetch(flags...), 0); r.Conclusion != want {
			t.Errorf("%s\nwant %s", r.Conclusion, want)
		}
	}
	const noBoundary = "The records show no boundary in this period, so this report cannot tell that calls stayed inside one."
	conclusion(noBoundary)
	c.write("pay", "flag.set", map[string]string{"flag": "f"})
	c.day(2)
	c.setRegion("us-east", "")
	c.day(3)
	c.calls("pay", "front - unknown - us-east network unplaced", 7)
	c.gap(residency.Gap{Reason: residency.Disconnected, Risk: residency.MayCross, Span: spanFrom(2, time.Hour)})
	conclusion(noBoundary)
	c.day(4)
	c.setRegion("eu-west", "eu")
	c.day(5)
	c.calls("pay", insideUS, 5)
	conclusion("No call from inside boundary eu was recorded.")
	c.verify(c.fetch(), "--boundary", "eu").expect(t, 0, "period: 4 Jun 2026 00:00:00 UTC to")
	c.calls("pay", insideEU, 5)
	conclusion("All 5 recorded calls from inside boundary eu stayed inside it.")
	c.day(6)
	c.setRegion("zurich", "ch")
	c.day(7)
	conclusion("All 5 recorded calls from inside a boundary stayed inside it.")
	c.verify(c.fetch("--from", "2026-06-01"), "--boundary", "eu").expect(t, 11, "No region was defined before 2 Jun 2026 00:00:00 UTC")
}

func TestOpenStreamCountsInEveryPeriod(t *testing.T) {
	c := newShop(t)
	for day := 21; day <= 23; day++ {
		c.day(day)
		stream := residency.Flow{Route: residency.RouteOf(strings.Fields("front eu-west network eu us-east network exception")), Open: 1}
		stream.Span = residency.Span{FromMS: c.now().UnixMilli() - 59_000, ToMS: c.now().UnixMilli() - 1}
		c.write("pay", residency.KindFlow, c.lastMinute(residency.FlowDetail([]residency.Flow{stream})))
	}
	for _, from := range []string{"2026-06-15", "2026-06-22"} {
		if r, _ := c.report(c.fetch("--from", from), 0); r.Verdict != residencyreport.Excepted || r.Totals.Exception != 1 {
			t.Errorf("from %s: %s", from, r.Conclusion)
		}
	}
}

func TestOpenGapIsInEveryPeriod(t *testing.T) {
	missing := residency.Gap{Reason: residency.Disconnected, Caller: "front", Risk: residency.MayCross, Span: spanFrom(2, 240*time.Hour)}
	x := &attestindex.Index{
		IssuedMS: missing.ToMS, OpenGaps: []residency.Gap{missing}, Regions: []attestindex.Region{{Name: "eu-west", Boundary: "eu"}},
	}
	for day, want := range map[int]bool{1: false, 5: true, 11: true} {
		period := spanFrom(day, time.Hour)
		x.Asked = attestindex.Asked{FromUnix: period.FromMS / 1000, ToUnix: period.ToMS / 1000}
		r, err := residencyreport.NewCollector(x).Report("eu")
		if err != nil {
			t.Fatal(err)
		}
		if r.MayHaveLeft != want || strings.Contains(r.Conclusion, "Calls from front may have left unseen throughout the period.") != want {
			t.Errorf("day %d: %s", day, r.Conclusion)
		}
	}
}

func TestGapWhoseRiskRoseSpoilsOnlyTheLaterTime(t *testing.T) {
	c := newShop(t)
	c.gap(residency.Gap{Reason: residency.Disconnected, Caller: "front", Risk: residency.Uncounted, Count: 1, Span: spanFrom(5, 240*time.Hour)})
	c.gap(residency.Gap{Reason: residency.Disconnected, Caller: "front", Risk: residency.MayCross, Span: spanFrom(12, 72*time.Hour)})
	if r, _ := c.report(c.fetch("--to", "2026-06-11"), 0, "--boundary", "eu"); r.Verdict != residencyreport.NothingLeft {
		t.Errorf("before the rise: %s", r.Conclusion)
	}
	if r, _ := c.report(c.fetch("--from", "2026-06-13"), 11, "--boundary", "eu"); len(r.Gaps) != 1 || r.Gaps[0].Count != 1 {
		t.Errorf("after the rise: %+v", r.Gaps)
	}
}

func TestDefaultPeriodIncludesTheLossOfItsBoundary(t *testing.T) {
	c := newCluster(t)
	c.day(10)
	c.write("@host", "store.adopt", map[string]string{"generation": "2", "from_ms": "1", "to_ms": fmt.Sprint(c.now().UnixMilli())})
	c.elapsed.Add(int64(time.Second))
	c.regions["eu-west"] = attestindex.Region{Name: "eu-west", Boundary: "eu"}
	c.write("@host", residency.KindRegionSet, map[string]string{"region": "eu-west", "boundary": "eu", "created": "true", "reason": residency.RestoreReason})
	c.day(11)
	c.calls("pay", insideEU, 5)
	for _, flags := range [][]string{nil, {"--from", "2026-06-05"}} {
		r, _ := c.report(c.fetch(flags...), 11, "--boundary", "eu")
		if len(r.Gaps) != 1 || r.Gaps[0].Reason != residency.Restored {
			t.Errorf("%v: gaps %+v", flags, r.Gaps)
		}
	}
}

func TestPeriodInTheFutureFails(t *testing.T) {
	c := newShop(t)
	c.verify(c.fetch("--from", "2026-06-21"), "--boundary", "eu").expect(t, 5, "correct --from")
}

func TestRulesOfAnEarlierPeriod(t *testing.T) {
	c := newShop(t)
	c.setException("rates", true)
	c.day(23)
	c.calls("pay", insideEU, 40)
	c.setException("maps", true)
	c.day(24)
	c.setException("maps", false)
	c.day(26)
	c.calls("pay", leavesEU, 9)
	c.setException("rates", false)
	c.setException("pay", true)
	c.setRegion("us-east", "us", "10.19.0.0/16")
	c.deleteRegion("eu-central")
	c.setRegion("eu-north", "eu")
	c.day(28)
	dir := c.fetch("--from", "2026-06-22", "--to", "2026-06-25")
	r, page := c.report(dir, 0, "--boundary", "eu")
	if n := strings.Count(page, "still in force at the end of the period"); n != 1 {
		t.Errorf("%d exceptions are still in force, want only that of rates", n)
	}
	day := func(n int) int64 { return june.AddDate(0, 0, n-1).UnixMilli() }
	regions := []attestindex.Region{
		{Name: "eu-central", Boundary: "eu", Networks: []string{"10.2.0.0/16"}},
		{Name: "eu-west", Boundary: "eu", Networks: []string{"10.1.0.0/16"}},
		{Name: "us-east", Networks: []string{"10.3.0.0/16"}},
	}
	exceptions := []residencyreport.Exception{
		{Service: "maps", Span: residencyreport.Span{FromMS: day(23), ToMS: day(24)}, Actor: operator},
		{Service: "rates", Span: residencyreport.Span{FromMS: day(22), ToMS: day(25) + 999}},
	}
	if !reflect.DeepEqual(r.Regions, regions) || !reflect.DeepEqual(r.Exceptions, exceptions) || len(r.Changes) != 2 {
		t.Errorf("regions %+v\nexceptions %+v\nchanges %+v", r.Regions, r.Exceptions, r.Changes)
	}
	if want := "All 40 recorded calls from inside boundary eu stayed inside it."; r.Conclusion != want {
		t.Errorf("%s\nwant %s", r.Conclusion, want)
	}
	c.verify(dir, "--boundary", "us").expect(t, 5, `no boundary "us" in this period`)
}

func TestLateGapIsInThePeriodThatItConcerns(t *testing.T) {
	c := newShop(t)
	c.gap(residency.Gap{Reason: residency.Reconnected, Caller: "front", Count: 1, Span: spanFrom(13, 72*time.Hour)})
	for to, want := range map[string]residencyreport.Verdict{"2026-06-12": "contained", "2026-06-15": "unproven"} {
		if r, _ := c.report(c.fetch("--to", to), 0); r.Verdict != want {
			t.Errorf("until %s: %s", to, r.Conclusion)
		}
	}
}

func TestPageSaysWhenItsFiguresReachBeyondThePeriod(t *testing.T) {
	c := newShop(t)
	for from, want := range map[string]bool{"2026-06-09": false, "2026-06-09T23:59:30Z": true} {
		_, page := c.report(c.fetch("--from", from), 0)
		if got := strings.Contains(page, "the figures are those of 9 Jun 2026 23:59:"); got != want {
			t.Errorf("from %s: the note is there: %v", from, got)
		}
	}
}

func TestMalformedFlowFails(t *testing.T) {
	c := newShop(t)
	c.write("pay", residency.KindFlow, map[string]string{"count": "5"})
	c.verify(c.fetch()).expect(t, 5, "chain pay: entry 3 has a missing or extra value in caller")
}

func TestNamesStayText(t *testing.T) {
	const markup = `"><script>alert('\')</script>`
	c := newShop(t)
	c.setRegion(markup, markup, markup)
	c.setException(markup, true)
	c.calls("pay", fmt.Sprintf("%[1]s %[1]s %[1]s %[1]s %[1]s %[1]s crossing", markup), 1)
	c.gap(residency.Gap{Reason: markup, Caller: "\x1b[2J" + markup, CallerRegion: markup, Instance: markup})
	dir := c.fetch()
	r, page := c.report(dir, 5)
	if r.Flows[0].Caller != markup || !strings.Contains(page, html.EscapeString(markup)) {
		t.Errorf("the name was changed: %q", r.Flows[0].Caller)
	}
	if found := regexp.MustCompile(`<script|<link|<img|src=|url\(|@import|href="[^#]`).FindString(page); found != "" {
		t.Errorf("the page contains %s", found)
	}
	if got := c.verify(dir); strings.Contains(got.stdout, "\x1b") {
		t.Errorf("the text output has a control character: %q", got.stdout)
	}
}

func TestPageOfATroubledMonth(t *testing.T) {
	c := newShop(t)
	c.setException("rates", true)
	c.day(21)
	c.calls("rates", "orders eu-west network eu us-east network exception", 240)
	c.calls("pay", "orders eu-central network eu us-east network crossing", 18)
	c.calls("pay", "batch eu-wset undefined - us-east network unplaced", 52)
	c.calls("pay", "orders eu-west network eu - unknown unlocated", 4)
	c.calls("orders", "front eu-west network eu eu-west declared inside", 31)
	c.calls("orders", "front us-east network - eu-west network unbounded", 75)
	c.gap(residency.Gap{Reason: residency.Outdated, Caller: "orders", CallerRegion: "eu-central", Count: 3, Span: spanFrom(12, 7*time.Minute)})
	c.gap(residency.Gap{Reason: residency.XDS, Caller: "search", CallerRegion: "eu-west", Risk: residency.Uncounted})
	c.day(30)
	r, page := c.report(c.fetch(), 5)
	const want = "Of 1,293 recorded calls from inside boundary eu, 18 left it without an exception. Another 240 left it under an exception. " +
		"Calls from orders in eu-central may have left unseen from 12 Jun 2026 00:00:00 to 00:07:00 UTC. " +
		"The origin or destination of 56 calls is unproven. No network confirms the declared regions of 31 calls."
	if r.Conclusion != want {
		t.Errorf("%s\nwant %s", r.Conclusion, want)
	}
	for _, text := range []string{want, "52 came from callers", ">18 crossed<", "Left without an exception: 18 calls", "Exceptions in force", "Caller in no known region: 52 calls", "No call could leave", "was granted an exception", "Where other traffic went", "All recorded calls: 3,920"} {
		var found bool
		_, page, found = strings.Cut(page, text)
		if !found {
			t.Fatalf("%q is missing or out of order", text)
		}
	}
}

func TestPageOfTheLargestCluster(t *testing.T) {
	c := newCluster(t)
	region := func(i int) string { return fmt.Sprintf("region-%02d", i%64) }
	boundary := func(i int) string { return fmt.Sprintf("area-%02d", i%64/4) }
	for i := range 64 {
		c.setRegion(region(i), boundary(i), fmt.Sprintf("10.%d.0.0/16", i))
	}
	c.day(2)
	for s := range 100 {
		for i := range 64 {
			c.calls(fmt.Sprint("service-", s), fmt.Sprintf("caller-%d %s network %s %s network inside", s%7, region(i), boundary(i), region(i^1)), uint64(1000+i*s))
		}
	}
	c.calls("service-3", "front region-05 network area-01 region-40 network crossing", 1)
	r, page := c.report(c.fetch(), 5)
	if len(r.Flows) != 6401 || len(page) > 200<<10 {
		t.Errorf("%d flows, and a page of %d bytes", len(r.Flows), len(page))
	}
	for _, text := range []string{">1 crossed<", ">4 regions<", "And 6,201 more rows", "<td>service-99</td>"} {
		if !strings.Contains(page, text) {
			t.Errorf("the page lacks %q", text)
		}
	}
}
