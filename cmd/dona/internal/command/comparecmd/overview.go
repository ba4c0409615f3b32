package comparecmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/report"
)

// An overview arranges a result for a person: the worst finding comes first, and each page has one
// entry. The terminal, HTML and Markdown formats show it. Its headline, coverage, labels and
// headings are the command's own words. All other text may come from a page, and must be escaped.
type overview struct {
	before, after string // the versions
	headline      string
	tone          tone
	cause         string // why there is no verdict
	counts        []count
	entries       []*entry
	lists         []listing
	accept        []string // options
	acceptAdvice  string
	coverage      string
	skipped       []report.Gap
	working       []string // the pages without a finding
	firstPage     report.Pictures
}

// A category is a kind of finding. They are declared in the order in which they are shown.
type category int

const (
	brokenTest category = iota
	brokenPage
	lostPage
	errorMessage
	deadLink
	remark
	searchChange // of a title, or of noindex
	textChange
)

func (c category) label() string {
	return [...]string{"test", "broken", "lost", "error", "dead link", "note", "changed", "changed"}[c]
}

func (c category) tone() tone {
	return [...]tone{bad, bad, bad, warn, warn, warn, info, info}[c]
}

// An entry has all findings about one page, a change that several pages share, or the notes about the site.
type entry struct {
	category category // of its worst finding
	title    string
	pages    []string // of a shared change
	facts    []fact
	diff     []diffLine
	omitted  int // lines
	pictures report.Pictures
}

// A fact is a sentence about a page, without its subject.
type fact struct {
	tone tone
	text string
}

// A listing has findings that require one line each.
type listing struct {
	label, heading string
	items          []string
}

const wholeSite = "The whole site"

func (r *result) overview() *overview {
	o := &overview{
		before: r.Old, after: r.New, counts: r.counts(), accept: r.acceptOptions(), skipped: r.Coverage.Skipped, firstPage: r.found.FirstPage,
		acceptAdvice: r.acceptAdvice(),
	}
	b := entryBuilder{byTitle: map[string]*entry{}, shownNotes: map[string]bool{}}
	b.addProblems(r)
	if notes := b.addNotes(r); notes > 0 {
		o.counts = append(o.counts, count{notes, "note", warn})
	}
	b.addChanges(r.Changed)
	o.lists = slices.DeleteFunc(append([]listing{
		{"file", "Changed files", r.fileLines()},
		{"removed", "Removed pages", r.removals()},
		{"added", "Added pages", b.withoutEntry(r.Added, "is new")},
		{"fixed", "Fixed pages", b.withoutEntry(r.Fixed, "fails on the old version")},
		{"accepted", "Pages with an accepted difference", b.withoutEntry(r.found.Accepted, "has an accepted difference")},
	}, r.Tests.listings()...), func(l listing) bool { return len(l.items) == 0 })
	o.entries = append(b.entries, r.Tests.entries()...)
	slices.SortStableFunc(o.entries, func(a, b *entry) int { return cmp.Compare(a.category, b.category) })

	mentioned := slices.Concat(r.Added, r.Fixed, r.found.Accepted)
	for _, e := range o.entries {
		mentioned = append(append(mentioned, e.title), e.pages...)
	}
	o.working = without(slices.Sorted(slices.Values(r.Working)), mentioned)
	o.coverage = fmt.Sprintf("Compared %s, %s.%s", r.Coverage, r.method(), r.partlyCompared())
	if len(o.working) > 0 {
		o.coverage += " " + o.countWorking() + "."
	}
	o.coverage += r.Tests.sentence()
	o.setHeadline(r)
	return o
}

func (o *overview) countWorking() string {
	if len(o.working) == 1 {
		return "1 page works without a finding"
	}
	return fmt.Sprintf("%d pages work without a finding", len(o.working))
}

func (o *overview) setHeadline(r *result) {
	switch {
	case r.Outcome == differs:
		o.headline, o.tone = "Failed, with "+enumerate(o.counts), bad
	case r.Outcome != same:
		o.headline, o.tone, o.cause = strings.TrimSuffix(r.summary(), "."), warn, r.Detail
	case len(o.counts) == 0 && r.Tests != nil:
		o.headline, o.tone = "Passed, with nothing to report on "+r.Coverage.String()+" and "+report.Plural(r.Tests.Passed, "test"), good
	case len(o.counts) == 0:
		o.headline, o.tone = "Passed, with nothing to report on "+r.Coverage.String(), good
	case len(r.minorProblems()) > 0:
		o.headline, o.tone = "Passed, with "+enumerate(o.counts), warn
	default:
		o.headline, o.tone = "Passed, with "+enumerate(o.counts), good
	}
	if skipped := r.skippedPages(); skipped != "" && r.hasVerdict() {
		o.headline += "; " + skipped
	}
}

type entryBuilder struct {
	entries    []*entry
	byTitle    map[string]*entry
	shownNotes map[string]bool
}

// entryOf returns the entry of a page, or of the site for "".
func (b *entryBuilder) entryOf(page string, c category) *entry {
	title := cmp.Or(page, wholeSite)
	e := b.byTitle[title]
	if e == nil {
		e = &entry{category: c, title: title}
		b.byTitle[title], b.entries = e, append(b.entries, e)
	}
	e.category = min(e.category, c)
	return e
}

// add drops the subject of a sentence such as "GET /a on new returns 404", and ignores a repetition.
func (b *entryBuilder) add(page string, c category, sentence string) *entry {
	e := b.entryOf(page, c)
	text := strings.TrimPrefix(sentence, "GET "+page+" on "+newVersion+" ")
	if !slices.ContainsFunc(e.facts, func(f fact) bool { return f.text == text }) {
		e.facts = append(e.facts, fact{c.tone(), text})
	}
	return e
}

func (b *entryBuilder) addProblems(r *result) {
	for _, d := range r.Differences {
		c := brokenPage
		if d.Kind == report.Removed {
			c = lostPage
		}
		b.add(d.Page, c, d.Reason).pictures = d.Pictures
	}
	for _, note := range r.found.PageNotes {
		if note.Urgent || note.Logged {
			b.add(note.Page, errorMessage, note.Note)
			b.shownNotes[note.Note] = true
		}
	}
	for _, link := range slices.Concat(r.DeadLinks, r.DeadAnchors) {
		b.add(link.Page, deadLink, link.Describe())
		b.shownNotes[link.Note] = true
	}
}

// addNotes adds the notes that repeat no other finding, and counts them.
func (b *entryBuilder) addNotes(r *result) (n int) {
	pageOf := map[string]string{}
	for _, note := range r.found.PageNotes {
		pageOf[note.Note] = note.Page
	}
	for _, note := range r.Notes {
		countsDeadLinks := len(r.DeadLinks) > 0 && strings.HasPrefix(note, newVersion+" has at least ")
		if !b.shownNotes[note] && !countsDeadLinks {
			b.add(pageOf[note], remark, note)
			n++
		}
	}
	return n
}

func (b *entryBuilder) addChanges(changes []report.Change) {
	for _, change := range changes {
		c := textChange
		if change.AffectsSearch() {
			c = searchChange
		}
		var e *entry
		switch {
		case len(change.Pages) > 1:
			e = &entry{category: c, title: titleOf(change), pages: change.Pages}
			b.entries = append(b.entries, e)
		case change.Note != "":
			e = b.add(change.Pages[0], c, change.Note)
		default:
			e = b.entryOf(change.Pages[0], c)
		}
		e.diff, e.omitted = diffOf(change), change.Omitted
		if !hasPictures(e.pictures) {
			e.pictures = change.Pictures
		}
	}
}

// withoutEntry returns the pages that have no entry, and adds a fact to the entries of the others.
func (b *entryBuilder) withoutEntry(pages []string, text string) (rest []string) {
	for _, page := range pages {
		if e := b.byTitle[page]; e != nil {
			e.facts = append(e.facts, fact{neutral, text})
		} else {
			rest = append(rest, page)
		}
	}
	return rest
}

func hasPictures(p report.Pictures) bool { return p.Stable != nil || p.Canary != nil }

func (e *entry) sentences() (texts []string) {
	for _, f := range e.facts {
		texts = append(texts, f.text)
	}
	return texts
}

// examplesOf names up to limit of a gap's pages, and counts the others.
func examplesOf(gap report.Gap, limit int) []string {
	examples := slices.Clone(gap.Examples[:min(len(gap.Examples), limit)])
	if more := gap.Count - len(examples); more > 0 {
		examples = append(examples, report.Plural(more, "page")+" not named here")
	}
	return examples
}
