package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

const (
	// A line that changes on manyPages is reported once for all of them.
	manyPages = 3
	// maxTrackedLines limits the distinct lines of a whole site, and maxKeptEdits their occurrences.
	maxTrackedLines = 50_000
	maxKeptEdits    = 500_000
	// searchLength limits a text of a Place, in characters.
	searchLength = 80
	// A line of fewer than shortLine bytes, such as a price, is shown with its context.
	shortLine = 40
)

// A Change is what one page, or several, have lost or gained. It never fails a version.
type Change struct {
	Pages   []string `json:"pages"`
	Lost    []string `json:"lost"`
	Added   []string `json:"added"`
	Omitted int      `json:"omitted_lines"`
	Note    string   `json:"note,omitempty"`
	Details []Detail `json:"details,omitempty"`
	// Diff has Lost and Added in the page's order. For a single page, context precedes an ambiguous line.
	Diff  []Line `json:"-"`
	Place Place  `json:"-"` // on the first of Pages
	Pictures
}

// An Op is the mark of a line in a diff.
type Op byte

// The marks of a Line.
const (
	Context Op = ' '
	Lost    Op = '-'
	Added   Op = '+'
	Other   Op = '~' // a Detail
)

// A Line is one line of a diff.
type Line struct {
	Op   Op
	Text string
}

// A Place locates a change on each version of a page. A browser finds the texts one after another,
// and shows the last. Without any, it shows the top of the page.
type Place struct{ Stable, Canary []string }

// AffectsSearch reports whether a title or noindex has changed.
func (c Change) AffectsSearch() bool { return slices.ContainsFunc(c.Details, Detail.AffectsSearch) }

// A storedEdit is shared by all pages that have it.
type storedEdit struct {
	fingerprint
	text   string
	detail *Detail
}

// An occurrence is an edit on one page.
type occurrence struct {
	*storedEdit
	context     *storedEdit // nil at the top of the page, or beyond a limit
	hunk        int32
	isElsewhere bool
}

type changedPage struct {
	name, note string
	edits      []occurrence
	omitted    int
}

// Changes collects the changes of a site. It is not safe for concurrent use.
type Changes struct {
	stored map[fingerprint]*storedEdit
	// contexts has its own limit, so that it cannot displace a changed line.
	contexts map[uint64]*storedEdit
	kept     int // occurrences
	noise    noise
	pages    []changedPage
	index    map[string]int // of pages, by name
}

// NewChanges returns an empty collection.
func NewChanges() *Changes {
	return &Changes{stored: map[fingerprint]*storedEdit{}, contexts: map[uint64]*storedEdit{}, noise: newNoise(), index: map[string]int{}}
}

// Compare records how a page has changed, in place of an earlier result, and reports whether it has.
// If an edit is unfamiliar, it calls reload, and leaves out what changes by itself.
func (c *Changes) Compare(name, note string, first Pair, reload func() Pair) bool {
	edits := first.edits()
	var own noise
	if slices.ContainsFunc(edits, c.isUnfamiliar) {
		own = noiseBetween(first, reload())
		c.noise.merge(own)
	}
	page := changedPage{name: name, note: note}
	counts := map[Op]int{}
	for _, e := range edits {
		f := e.fingerprint()
		if own.explains(f, e.isElsewhere) || c.noise.explains(f, e.isElsewhere) {
			continue
		}
		counts[e.op]++
		isFull := c.kept == maxKeptEdits || c.stored[f] == nil && len(c.stored) == maxTrackedLines
		if isFull || counts[e.op] > maxChangedLines {
			page.omitted++
			continue
		}
		c.kept++
		page.edits = append(page.edits, occurrence{c.store(f, e), c.storeContext(e.context), int32(e.hunk), e.isElsewhere})
	}
	changed := len(page.edits)+page.omitted > 0 || note != ""
	if at, found := c.index[name]; found {
		c.pages[at] = page
	} else if changed {
		c.index[name] = len(c.pages)
		c.pages = append(c.pages, page)
	}
	return changed
}

func (c *Changes) isUnfamiliar(e edit) bool {
	f := e.fingerprint()
	return c.stored[f] == nil && !c.noise.explains(f, e.isElsewhere)
}

func (c *Changes) store(f fingerprint, e edit) *storedEdit {
	if known := c.stored[f]; known != nil {
		return known
	}
	stored := &storedEdit{fingerprint: f, text: excerpt(e.text, e.counterparts...)}
	if d := e.detail; e.op == Other {
		stored.detail = &Detail{Kind: d.Kind, Text: shortened(d.Text), Old: excerpt(d.Old, d.New), New: excerpt(d.New, d.Old)}
	}
	c.stored[f] = stored
	return stored
}

func (c *Changes) storeContext(line string) *storedEdit {
	sum := hash(line)
	if line != "" && c.contexts[sum] == nil && len(c.contexts) < maxTrackedLines {
		c.contexts[sum] = &storedEdit{text: shortened(line)}
	}
	return c.contexts[sum]
}

// shortened returns a copy of the beginning of a text.
func shortened(text string) string {
	start := fmt.Sprintf("%.*s", searchLength, text)
	if len(start) < len(text) {
		return start + "…"
	}
	return start
}

// List returns the changes of single pages, starting with those that have lost the most lines, and
// then the changes that many pages share. A change of a title or of noindex precedes all others.
func (c *Changes) List() []Change {
	pagesOf := map[*storedEdit][]string{}
	var firsts []occurrence
	for i := range c.pages {
		page := &c.pages[i]
		// A later page may have shown that an edit is noise.
		page.edits = slices.DeleteFunc(page.edits, func(o occurrence) bool { return c.noise.explains(o.fingerprint, o.isElsewhere) })
		for _, o := range page.edits {
			names := pagesOf[o.storedEdit]
			if names == nil {
				firsts = append(firsts, o)
			}
			if names == nil || names[len(names)-1] != page.name {
				pagesOf[o.storedEdit] = append(names, page.name)
			}
		}
	}
	isShared := func(o occurrence) bool { return len(pagesOf[o.storedEdit]) >= manyPages }
	var changes []Change
	for _, page := range c.pages {
		own := slices.DeleteFunc(slices.Clone(page.edits), isShared)
		if len(own)+page.omitted > 0 || page.note != "" {
			change := newChange([]string{page.name}, own)
			change.Note, change.Omitted = page.note, page.omitted
			changes = append(changes, change)
		}
	}
	slices.SortStableFunc(changes, func(a, b Change) int { return cmp.Compare(len(a.Added)-len(a.Lost), len(b.Added)-len(b.Lost)) })
	shared := slices.DeleteFunc(firsts, func(o occurrence) bool { return !isShared(o) })
	changes = append(changes, groupByPages(shared, pagesOf)...)
	forSearch := slices.DeleteFunc(slices.Clone(changes), func(c Change) bool { return !c.AffectsSearch() })
	return append(forSearch, slices.DeleteFunc(changes, Change.AffectsSearch)...)
}

// groupByPages returns one change for all edits that have the same pages.
func groupByPages(edits []occurrence, pagesOf map[*storedEdit][]string) (changes []Change) {
	groups := map[uint64][]occurrence{}
	var order []uint64
	for _, o := range edits {
		key := hash(strings.Join(pagesOf[o.storedEdit], "\n"))
		if groups[key] == nil {
			order = append(order, key)
		}
		groups[key] = append(groups[key], o)
	}
	for _, key := range order {
		changes = append(changes, newChange(pagesOf[groups[key][0].storedEdit], groups[key]))
	}
	return changes
}

func newChange(pages []string, edits []occurrence) Change {
	change := Change{Pages: pages, Lost: []string{}, Added: []string{}, Place: placeOf(edits)}
	var context *storedEdit
	for i, o := range edits {
		switch o.op {
		case Other:
			change.Details = append(change.Details, *o.detail)
			continue
		case Lost:
			change.Lost = append(change.Lost, o.text)
		default:
			change.Added = append(change.Added, o.text)
		}
		startsHunk := i == 0 || edits[i-1].op == Other || edits[i-1].hunk != o.hunk
		isAmbiguous := o.isElsewhere || len(o.text) < shortLine
		hasNewContext := len(pages) == 1 && o.context != nil && o.context != context
		if startsHunk && isAmbiguous && hasNewContext {
			context = o.context
			change.Diff = append(change.Diff, Line{Context, context.text})
		}
		change.Diff = append(change.Diff, Line{o.op, o.text})
	}
	return change
}

// placeOf locates the first hunk, or else the first changed link.
func placeOf(edits []occurrence) (place Place) {
	searchText := func(text string) string { return fmt.Sprintf("%.*s", searchLength, strings.Trim(text, "… ")) }
	at := slices.IndexFunc(edits, func(o occurrence) bool { return o.op != Other })
	if at < 0 {
		if link := slices.IndexFunc(edits, func(o occurrence) bool { return o.detail.Text != "" }); link >= 0 {
			place.Stable = []string{searchText(edits[link].detail.Text)}
		}
		return Place{place.Stable, place.Stable}
	}
	first := edits[at]
	textsFor := func(op Op) (texts []string) {
		if first.context != nil {
			texts = append(texts, searchText(first.context.text))
		}
		if i := slices.IndexFunc(edits, func(o occurrence) bool { return o.op == op && o.hunk == first.hunk }); i >= 0 {
			texts = append(texts, searchText(edits[i].text))
		}
		return texts
	}
	return Place{textsFor(Lost), textsFor(Added)}
}
