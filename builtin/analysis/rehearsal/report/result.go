// Package report has what a rehearsal has found, in the form that people read: the broken, removed,
// added and changed pages, and the pages that were left out. Text from a page is not escaped.
package report

import (
	"fmt"

	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// A Result is the reply of a rehearsal, with the findings behind it.
type Result struct {
	Reply         *pluginv1.EvaluateReply
	BrowserFailed bool
	LoginProblem  string // why the pages behind the login were not compared
	LoadProblem   string // why no page was compared, if the browser gave up on one that stable serves

	Differences []Difference
	Accept      []string // covers all Differences
	// LostContent means that the first of them shows something else, although its symptom is about its assets.
	LostContent bool
	Working     []string
	Crawled     []string // the part of Working that is neither listed nor representative
	Accepted    []string // the part of Working that has an accepted difference
	NotCompared []string // the public ones of the untested pages
	Causes      []string // of all untested pages, such as "3: login required"
	Notes       []string
	PageNotes   []PageNote // the part of Notes that is about one page

	Site
	FirstPage Pictures
	// OtherSite is an origin to which more links lead than to the site itself, or "".
	OtherSite string
	// BasePath is the top directory of the first page's files, if none of them is found.
	BasePath string
	// Protected names the variants that deny the first page, or redirect it to another site.
	Protected []string
}

// Site has the findings that do not fail a version.
type Site struct {
	Coverage  Coverage   `json:"coverage"`
	Removed   []Removal  `json:"removed"`
	Added     []string   `json:"added"`
	Fixed     []string   `json:"fixed"`
	DeadLinks []DeadLink `json:"dead_links"`
	Changed   []Change   `json:"changed"`
	// DeadAnchors are links to a page that works, with a fragment that the page lacks.
	DeadAnchors  []DeadLink    `json:"dead_anchors"`
	ChangedFiles []ChangedFile `json:"changed_files"`
}

// A PageNote assigns an entry of Result.Notes to its page.
type PageNote struct {
	Page, Note string
	Urgent     bool // it comes first, as a new error message does
	Logged     bool // it is about a new console error
}

// A ChangedFile is a style sheet, script, image or download that works on both versions, with
// different content.
type ChangedFile struct {
	File string `json:"file"`
	Page string `json:"page"` // the first one that uses it
}

// Pictures are JPEG screenshots of one page. Either may be nil.
type Pictures struct {
	Stable []byte `json:"-"`
	Canary []byte `json:"-"`
}

// The kinds of Difference.
const (
	Broken  = "broken"
	Removed = "removed" // together with the links to it
)

// A Difference is a page that the canary serves worse than stable.
type Difference struct {
	Page    string `json:"page"` // empty for the whole site
	Symptom string `json:"symptom"`
	Reason  string `json:"reason"`
	Kind    string `json:"kind"`
	Pictures
}

// A Removal is a page that only stable serves.
type Removal struct {
	Page   string `json:"page"`
	Reason string `json:"reason"` // such as "returns 404"
}

// A DeadLink is a link of the canary that does not work, and that stable lacks or serves.
type DeadLink struct {
	Page   string `json:"page"` // that has the link
	Link   string `json:"link"`
	Reason string `json:"reason"`
	Kind   string `json:"kind,omitempty"` // of a file that the page loads, such as "image"
	Note   string `json:"-"`              // the entry of Result.Notes that repeats this, if any
}

// Describe returns what its page does, such as "links to /a, which returns 404".
func (l DeadLink) Describe() string {
	if l.Kind != "" {
		return fmt.Sprintf("loads the %s %s, which %s", l.Kind, l.Link, l.Reason)
	}
	return fmt.Sprintf("links to %s, which %s", l.Link, l.Reason)
}

// Coverage counts the pages that the rehearsal knows of.
type Coverage struct {
	Known      int   `json:"known"`
	Compared   int   `json:"compared"`
	Incomplete bool  `json:"incomplete"` // the site has more pages than Known
	Skipped    []Gap `json:"skipped"`
}

func (c Coverage) String() string {
	if c.Incomplete {
		return fmt.Sprintf("%d of over %d known pages", c.Compared, c.Known)
	}
	return fmt.Sprintf("%d of %s", c.Compared, Plural(c.Known, "known page"))
}

// A Gap has the pages that were not compared for one cause.
type Gap struct {
	Cause    string   `json:"cause"`
	Count    int      `json:"count"`
	Remedy   string   `json:"remedy"` // empty if no setting includes them
	Examples []string `json:"examples"`
}

func (g Gap) String() string {
	text := Plural(g.Count, "page") + ": " + g.Cause
	if g.Remedy != "" {
		text += " (" + g.Remedy + ")"
	}
	return text
}

// Plural returns a count with its noun.
func Plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
