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

	"github.com/dodona-project/dodona/host/audit/residencyreport"
	"github.com/dodona-project/dodona/internal/attestindex"
	"github.com/dodona-project/dodona/internal/residency"
)

func TestConclusion(t *testing.T) {
	const (
		none     = "Of 1,000 recorded calls from inside boundary eu, none is known to have left it, but "
		oneMore  = "Of 1,012 recorded calls from inside boundary eu, none is known to have left it, but "
		doubtful = "the origin or destination of 12 calls is unproven."
		declared = "no network confirms the declared regions of 12 calls."
		gaps     = none + "the record has gaps."
	)
	row := func(row string) func(*cluster) { return func(c *cluster) { c.calls("pay", row, 12) } }
	gap := func(reason residency.Reason) func(*cluster) {
		return func(c *cluster) { c.gap(residency.Gap{Reason: reason, Caller: "front", Count: 1}) }
	}
	for _, tc := range []struct {
		name             string
		change           func(*cluster)
		verdict          residencyreport.Verdict
		conclusion, page string
	}{
		{"clean", func(*cluster) {}, "contained", "All 1,000 recorded calls from inside boundary eu stayed inside it.", "No recorded call left"},
		{"crossing", row(leavesEU), "crossed", "Of 1,012 recorded calls from inside boundary eu, 12 left it without an exception.", "Left without an exception: 12 calls"},
		{"exception", row("front eu-west network eu us-east network exception"), "exception",
			"Of 1,012 recorded calls from inside boundary eu, 12 left it under an exception, and no other is known to have left.", "Left under an exception: 12 calls"},
		{"transition", row("front eu-west network eu us-east network transition"), "transition",
			"Of 1,012 recorded calls from inside boundary eu, 12 went outside while a rule was changing, and no other is known to have left.", "during a rule change: 12 calls"},
		{"unlocated", row("front eu-west network eu - unknown unlocated"), "unproven", oneMore + doubtful, "Destination unknown: 12 calls"},
		{"unplaced", row("front eu-wset undefined - us-east network unplaced"), "unproven", none + doubtful, "Caller in no known region: 12 calls"},
		{"conflict inside", row("front eu-west conflict eu eu-west network inside"), "unproven", oneMore + doubtful, "region in doubt: 12 calls"},
		{"conflict outside", row("front us-east conflict - us-east network unbounded"), "unproven", none + doubtful, "region in doubt: 12 calls"},
		{"silent", row("front eu-west network eu eu-west silent inside"), "unproven", oneMore + doubtful, "Destination out of contact: 12 calls"},
		{"declared endpoint", row("front eu-west network eu eu-west declared inside"), "unproven", oneMore + declared, "Inside by declaration only: 12 calls"},
		{"declared caller", row("front eu-west declared eu eu-west network inside"), "unproven", oneMore + declared, "Inside by declaration only: 12 calls"},
		{"declared caller outside", row("front us-east declared - us-east network unbounded"), "unproven", none + declared, "Unrestricted by declaration only: 12 calls"},
		{"a later version's result", row("front eu-west network eu eu-west network tunneled"), "unproven", oneMore + doubtful, "Not understood: 12 calls"},
		{"outdated", gap(residency.Outdated), "unproven", gaps, "followed an earlier rule"},
		{"disconnected", gap(residency.Disconnected), "unproven", gaps, "lost contact"},
		{"reconnected", gap(residency.Reconnected), "unproven", gaps, "returned after losing contact"},
		{"no reports", gap(residency.NoReports), "unproven", gaps, "reported nothing"},
		{"xds", gap(residency.XDS), "unproven", gaps, "Callers that use xDS"},
		{"dropped", gap(residency.Dropped), "unproven", gaps, "discarded records"},
		{"rejected", gap(residency.Rejected), "unproven", gaps, "calls were rejected"},
		{"older host", gap(residency.OlderHost), "unproven", gaps, "older Dodona server"},
		{"a later version's gap", gap("eclipse"), "unproven", gaps, "Another kind of gap: eclipse"},
		{"lost reports", func(c *cluster) { c.write("pay", "stats.gap", map[string]string{"missing": "2"}) }, "unproven", gaps, "Reports were lost"},
		{"xds callers", func(c *cluster) { c.write("pay", "xds.callers", map[string]string{"callers": "a,b"}) }, "unproven", gaps, "b calling pay"},
		{"restored store", func(c *cluster) { c.write("@host", "store.adopt", map[string]string{"generation": "2"}) }, "unproven", gaps, "restored or replaced"},
		{"a region joins", func(c *cluster) {
			c.setRegion("us-east", "eu")
			c.day(21)
		}, "unproven", none + "regions joined or left boundary eu during the period.", "Region us-east was moved from no boundary to boundary eu."},
		{"the boundary ends", func(c *cluster) {
			c.deleteRegion("eu-west")
			c.setRegion("eu-central", "")
			c.day(21)
		}, "unproven", none + "boundary eu did not exist after 20 Jun 2026 00:00:00 UTC.", "Region eu-west, which was in boundary eu, was deleted."},
		{"another boundary is crossed", func(c *cluster) {
			c.setRegion("zurich", "ch")
			c.calls("pay", "front zurich network ch us-east network crossing", 12)
		}, "contained", "All 1,000 recorded calls from inside boundary eu stayed inside it.", "about boundary eu only"},
		{"overflow", func(c *cluster) {
			c.calls("pay", leavesEU, math.MaxUint64)
			c.calls("pay", leavesEU, 1)
		}, "crossed", "Of 18,446,744,073,709,551,615 recorded calls from inside boundary eu, 18,446,744,073,709,551,615 left it without an exception.", "Calls left"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newShop(t)
			tc.change(c)
			code := 0
			if tc.verdict == residencyreport.Crossed {
				code = 5
			}
			r, page := c.report(c.fetch(), code, "--boundary", "eu")
			if r.Verdict != tc.verdict || r.Conclusion != tc.conclusion {
				t.Errorf("%s: %s\nwant %s: %s", r.Verdict, r.Conclusion, tc.verdict, tc.conclusion)
			}
			if !strings.Contains(page, html.EscapeString(r.Conclusion)) || !strings.Contains(page, tc.page) {
				t.Errorf("the page lacks the conclusion or %q", tc.page)
			}
		})
	}
}

func TestNothingRecordedProvesNothing(t *testing.T) {
	c := newCluster(t)
	conclusion := func(want string) {
		t.Helper()
		if r, _ := c.report(c.fetch(), 0); r.Conclusion != want {
			t.Errorf("%s\nwant %s", r.Conclusion, want)
		}
	}
	const noBoundary = "The records show no boundary in this period, so this report cannot tell that calls stayed inside one"
	conclusion(noBoundary + ".")
	c.write("pay", "flag.set", map[string]string{"flag": "f"})
	c.day(2)
	conclusion(noBoundary + "; in addition, no region was defined and so no calls were recorded in this period.")
	c.setRegion("eu-west", "eu")
	c.day(3)
	c.calls("pay", insideUS, 5)
	const since = "boundary eu did not exist and no calls were recorded before 2 Jun 2026 00:00:00 UTC."
	conclusion("No call from inside boundary eu was recorded, so this report cannot tell whether anything left it; in addition, " + since)
	c.calls("pay", insideEU, 5)
	conclusion("Of 5 recorded calls from inside boundary eu, none is known to have left it, but " + since)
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
	c.setRegion("us-east", "us", "10.9.0.0/16")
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

func TestCallerThatReturnsAfterThePeriodIsAGap(t *testing.T) {
	c := newShop(t)
	c.gap(residency.Gap{Reason: residency.Reconnected, Caller: "front", Count: 1, LongestMS: uint64((7 * 24 * time.Hour).Milliseconds())})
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
		if got := strings.Contains(page, "they were reported from 9 Jun 2026 23:59:"); got != want {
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
	c.gap(residency.Gap{Reason: markup, Caller: "\x1b[2J" + markup, CallerRegion: markup})
	dir := c.fetch()
	r, page := c.report(dir, 0)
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
	c.gap(residency.Gap{Reason: residency.Outdated, Caller: "orders", CallerRegion: "eu-central", Count: 3, LongestMS: 410_000})
	c.gap(residency.Gap{Reason: residency.XDS, Caller: "search", CallerRegion: "eu-west", Count: 1})
	c.day(30)
	r, page := c.report(c.fetch(), 0)
	const want = "Of 1,293 recorded calls from inside boundary eu, 18 left it without an exception and 240 left it under an exception; in addition, " +
		"the origin or destination of 56 calls is unproven, no network confirms the declared regions of 31 calls, and the record has gaps."
	if r.Conclusion != want {
		t.Errorf("%s\nwant %s", r.Conclusion, want)
	}
	for _, text := range []string{want, "52 came from callers", ">18 crossed<", "Left without an exception: 18 calls", "Exceptions in force", "Caller in no known region: 52 calls", "7 minutes", "was granted an exception", "Every total is a minimum", "All recorded calls: 3,920"} {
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
	r, page := c.report(c.fetch(), 0)
	if len(r.Flows) != 6401 || len(page) > 200<<10 {
		t.Errorf("%d flows, and a page of %d bytes", len(r.Flows), len(page))
	}
	for _, text := range []string{">1 crossed<", ">4 regions<", "And 6,201 more rows", "<td>service-99</td>"} {
		if !strings.Contains(page, text) {
			t.Errorf("the page lacks %q", text)
		}
	}
}
