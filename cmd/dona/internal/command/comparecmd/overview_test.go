package comparecmd

import (
	"bytes"
	"fmt"
	"html"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/report"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/spec/explore"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// resultFor completes findings with the reply that a rehearsal would give.
func resultFor(found *report.Result) *result {
	found.Reply = &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_PASS, Value: float64(len(found.Working))}
	if len(found.Differences) > 0 {
		found.Reply.Verdict = donav1.Verdict_VERDICT_BREACH
	}
	pages := len(found.Working) + len(found.Differences)
	found.Coverage = report.Coverage{Known: pages, Compared: pages}
	return resultOf(&versions{before: &version{label: "v1"}, after: &version{label: "v2"}}, explore.Links, found)
}

func changesOf(pairs map[string]report.Pair) []report.Change {
	changes := report.NewChanges()
	for name, pair := range pairs {
		changes.Compare(name, "", pair, func() report.Pair { return pair })
	}
	return changes.List()
}

func onTerminal(r *result, width int) string {
	return strings.Join(terminalText(r.overview(), render.Style{}, width), "\n")
}

func mixedFindings() *report.Result {
	const deadNote, errorNote = "new has a new link to /typo, which returns 404, on the page /new", "GET /orders on new shows a new error message"
	return &report.Result{
		Working: []string{"/", "/about", "/prices", "/orders", "/new", "/news"}, Notes: []string{errorNote, deadNote},
		PageNotes: []report.PageNote{{Page: "/orders", Note: errorNote, Urgent: true}},
		Site: report.Site{
			Added:        []string{"/new", "/news"},
			DeadLinks:    []report.DeadLink{{Page: "/new", Link: "/typo", Reason: "returns 404", Note: deadNote}},
			DeadAnchors:  []report.DeadLink{{Page: "/prices", Link: "/#setup", Reason: "has no such anchor"}},
			ChangedFiles: []report.ChangedFile{{File: "/a.css", Page: "/"}},
			Changed: changesOf(map[string]report.Pair{"/prices": {
				Stable: []string{"Pro", "$49"}, Canary: []string{"Pro", "$9"}, StableMeta: report.Meta{Title: "Prices"},
			}}),
		},
	}
}

func TestTerminalLeadsWithFindingsAndListsEachPageOnce(t *testing.T) {
	found := mixedFindings()
	found.Differences = []report.Difference{{Page: "/cart", Kind: report.Broken, Reason: "GET /cart on new returns 500; it works on old"}}
	const headline = "Failed, with 1 broken page, 1 dead link, 1 dead anchor, 1 new error message, 1 changed\npage, 1 changed file and 2 added pages."
	const want = headline + `

broken    /cart
          returns 500; it works on old
error     /orders
          shows a new error message
dead link /new
          links to /typo, which returns 404
          is new
dead link /prices
          links to /#setup, which has no such anchor
          ~ title: Prices → (empty)
            Pro
          - $49
          + $9
file      /a.css has changed; / uses it
added     /news

Compared 7 of 7 known pages, without a browser. 2 pages work without a finding.`
	if got := onTerminal(resultFor(found), 90); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestHeadlineAdmitsSkippedPages(t *testing.T) {
	r := resultFor(&report.Result{Working: []string{"/"}})
	r.Coverage.Known = 900
	if got := r.overview().headline; got != "Passed, with nothing to report on 1 of 900 known pages" {
		t.Errorf("got %q", got)
	}
}

func TestVerdictCountsSkippedPages(t *testing.T) {
	r := resultFor(&report.Result{Working: []string{"/"}, Site: report.Site{Added: []string{"/"}}})
	r.Coverage.Known, r.Coverage.Skipped = 273, []report.Gap{{Cause: "no time left", Count: 270}, {Cause: "excluded", Count: 2}}
	lines := r.plainText()
	if got := lines[len(lines)-1]; got != "No difference on 1 page, compared without a browser. Passed, with 1 added page. 272 pages were skipped." {
		t.Errorf("the last line is %q", got)
	}
	if got := r.overview().headline; got != "Passed, with 1 added page; 272 pages were skipped" {
		t.Errorf("the headline is %q", got)
	}
}

func TestPlainTextKeepsItsLines(t *testing.T) {
	const want = `works     /
works     /about
works     /new
works     /news
works     /orders
works     /prices
changed   /prices
          - $49
          + $9
          ~ title: Prices → (empty)
file      /a.css has changed; / uses it
added     /new
added     /news
note      GET /orders on new shows a new error message
note      new has a new link to /typo, which returns 404, on the page /new
note      /prices links to /#setup, which has no such anchor

Compared 6 of 6 known pages: 2 added, 1 changed, 1 dead link, 1 dead anchor, 1 new error message.
No difference on 6 pages, compared without a browser. Passed, with 1 dead link, 1 dead anchor, 1 new error message, 1 changed page, 1 changed file and 2 added pages.`
	if got := strings.Join(resultFor(mixedFindings()).plainText(), "\n"); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestLongLinesKeepTheirChangeInView(t *testing.T) {
	words := strings.Repeat("größer ", 100)
	r := resultFor(&report.Result{Working: []string{"/"}, Site: report.Site{Changed: changesOf(map[string]report.Pair{
		"/": {Stable: []string{words + "$30 " + words}, Canary: []string{words + "$undefined " + words}},
	})}})
	row := regexp.MustCompile(`(?m)^ +\+ ….* \$undefined .*…$`).FindString(onTerminal(r, 80))
	if utf8.RuneCountInString(row) != 80 {
		t.Errorf("got\n%s", onTerminal(r, 80))
	}
	if page := htmlText(r.overview()); !strings.Contains(page, "<mark>$undefined </mark>") {
		t.Errorf("the changed word is not marked:\n%s", page)
	}
}

func TestChangedCharactersAreMarkedInTextWithoutSpaces(t *testing.T) {
	lines := diffOf(report.Change{Diff: []report.Line{{Op: report.Lost, Text: "三千円以上のご注文は送料が無料になります"}, {Op: report.Added, Text: "三千円以上のご注文は送料が半額になります"}}})
	if lines[0].middle != "無料" || lines[1].middle != "半額" {
		t.Errorf("got %q", lines)
	}
}

func TestManyFindingsAreAbridged(t *testing.T) {
	found := mixedFindings()
	for i := range 2000 {
		page := fmt.Sprint("/page/", i)
		found.Differences = append(found.Differences, report.Difference{Page: page, Kind: report.Broken, Reason: "GET " + page + " on new returns 500"})
	}
	r := resultFor(found)
	text := onTerminal(r, 200)
	if !regexp.MustCompile(`(?s)broken    and 1990 more.*error     /orders.*\nFailed, with 2000 broken pages[^\n]*$`).MatchString(text) {
		t.Errorf("got\n%s", text)
	}
	comment := markdownText(r.overview())
	if len(comment) > 65_536 || !strings.HasPrefix(comment, "<!-- dona-compare -->\n## Failed, with 2000 broken pages") {
		t.Errorf("got %d bytes: %.200s", len(comment), comment)
	}
}

func TestTextFromAPageStaysText(t *testing.T) {
	const text = "\x1b[2J``` @team <img src=x>\n# %s"
	r := resultFor(&report.Result{
		Working: []string{text + "0"}, Notes: []string{text}, Accept: []string{text},
		Differences: []report.Difference{{Page: text, Reason: text, Kind: report.Broken}},
		Site: report.Site{
			Added: []string{text + "1"}, Removed: []report.Removal{{Page: text, Reason: text}},
			DeadLinks:    []report.DeadLink{{Page: text, Link: text, Reason: text}},
			ChangedFiles: []report.ChangedFile{{File: text, Page: text}},
			Changed: changesOf(map[string]report.Pair{text: {
				Stable: []string{text, text + " a " + text}, Canary: []string{text, text + " b" + text + " " + text},
				StableMeta: report.Meta{Links: []report.Link{{Text: text, Target: "/"}}},
				CanaryMeta: report.Meta{Title: text, Links: []report.Link{{Text: text, Target: text}}},
			}}),
		},
	})
	comment := markdownText(r.overview())
	for name, output := range map[string]string{"terminal": onTerminal(r, 200), "pipe": strings.Join(r.plainText(), "\n"), "Markdown": comment} {
		if strings.Contains(output, "\x1b") || strings.Contains(output, "\n# ") {
			t.Errorf("the %s output has a control character:\n%s", name, output)
		}
	}
	if outsideCode := regexp.MustCompile("(?s)````.*?````").ReplaceAllString(comment, ""); strings.Contains(outsideCode, "@team") {
		t.Errorf("the comment has a mention outside of code:\n%s", comment)
	}
	if page := htmlText(r.overview()); strings.Contains(page, "<img src=x") || !strings.Contains(page, html.EscapeString(text)) {
		t.Errorf("the HTML is not escaped:\n%s", page)
	}
}

func TestReportHasTheConsolesColorsAndIcon(t *testing.T) {
	read := func(name string) []byte {
		text, err := os.ReadFile(filepath.Join("../../../../../host/console/src", name))
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	if !bytes.Equal(icon, read("icon.svg")) {
		t.Error("icon.svg differs from the console's")
	}
	console := string(read("styles/base.css"))
	for _, declaration := range regexp.MustCompile(`[\w-]+: light-dark\(.*?\)`).FindAllString(styleSheet, -1) {
		if !strings.Contains(console, declaration) {
			t.Errorf("the console no longer has %q", declaration)
		}
	}
}

func TestPathsOfOneFileAreOnePage(t *testing.T) {
	root := t.TempDir()
	for _, name := range []string{"old/a/index.html", "new/a/index.html", "old/moved.html", "new/moved/index.html"} {
		name = filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte("<p>Page"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	v, err := (&options{}).parseVersions(filepath.Join(root, "old"), filepath.Join(root, "new"))
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		a, b   string
		isSame bool
	}{
		{"/a", "/a/", true},
		{"/a/index.html", "/a/", true},
		{"/moved", "/moved.html", false}, // only the first still works
		{"/gone", "/gone/", false},
	} {
		if key := v.pageKey(c.a); (key != "" && key == v.pageKey(c.b)) != c.isSame {
			t.Errorf("%s and %s have the keys %q and %q", c.a, c.b, key, v.pageKey(c.b))
		}
	}
}
