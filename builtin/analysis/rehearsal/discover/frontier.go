// Package discover finds the pages of a site for a rehearsal. It reads robots.txt and sitemaps, and
// keeps the list of known pages in the order in which to request them. It sends no request itself.
package discover

import (
	"math/bits"
	"net/url"
	"strings"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/safepath"
)

const (
	// MaxKnown limits the pages of a Frontier.
	MaxKnown = 20_000
	// MaxOfKind is how many pages represent one Kind, such as the posts of a blog.
	MaxOfKind = 8

	maxOtherSites = 100
	// maxHeld limits the links of all pages that are not in use yet.
	maxHeld = 1_000_000
)

// Versions is a set of the two versions.
type Versions uint8

// The members of Versions.
const (
	Stable Versions = 1 << iota
	Canary
)

// An Anchor is a link of a page or a sitemap.
type Anchor struct {
	Reference string // a path from the root, or an absolute URL
	NoFollow  bool
}

// A Source is a page or a sitemap that has links.
type Source struct {
	Name      string
	Site      *url.URL // supplies the scheme and host of the resulting links
	URL       *url.URL // as the version served it
	Link      *Link    // through which the page was found; nil for a listed page or a sitemap
	Versions  Versions
	Depth     int
	Compared  bool // stable's links on this page are known too
	Directory bool // it lists files, which need not be pages
	Sitemap   bool
	NoFollow  bool
	IsPrivate func(*url.URL) bool // optional; selects the links that may be confidential
}

// A Link is a known page.
type Link struct {
	URL      *url.URL
	Versions Versions // that link to it, list it or have its file
	// InUse has the versions on which a visitor can reach it from a listed page or a sitemap.
	InUse      Versions
	Linked     Versions // on which any page or sitemap has the link, even one that is not in use
	Source     string   // a page that has the link, if possible one of the canary that is in use
	Depth      int
	InSitemap  bool
	Followable bool // some link to it lacks nofollow
	Public     bool // some link to it is not confidential
	Taken      bool // the caller has requested it

	compared, queued bool
}

// IsNew reports whether only the canary is known to have the link.
func (l *Link) IsNew() bool { return l.Versions == Canary && l.compared }

type key struct{ scope, name string }

// A heldLinks has the links of a page on the versions that do not use that page yet.
type heldLinks struct {
	source   string
	versions Versions
	links    []*Link
}

// A Frontier has the known pages of both versions. It is not safe for concurrent use.
type Frontier struct {
	Links      []*Link
	Incomplete bool           // a limit has kept further pages from becoming known
	OtherSites map[string]int // distinct links, by origin
	// PageKey is optional. The paths for which it returns the same key, other than "", are one page.
	PageKey func(urlPath string) string

	byName      map[key]*Link
	byReference map[string]map[string]*Link // by host; saves resolving the links of a menu on every page
	references  int
	held        map[*Link][]heldLinks
	heldCount   int
	kinds       map[string]int
	queues      [][]*Link // by priority
}

// NewFrontier returns an empty Frontier.
func NewFrontier() *Frontier {
	return &Frontier{
		OtherSites: map[string]int{}, byName: map[key]*Link{}, byReference: map[string]map[string]*Link{},
		held: map[*Link][]heldLinks{}, kinds: map[string]int{},
	}
}

// Identity is the same for all URLs of one page.
func (f *Frontier) Identity(u *url.URL) string {
	if f.PageKey != nil {
		if file := f.PageKey(u.Path); file != "" {
			return u.Host + " " + file + strings.TrimPrefix(LocalName(u), u.EscapedPath())
		}
	}
	return u.Host + LocalName(u)
}

// Find returns nil for an unknown page.
func (f *Frontier) Find(u *url.URL) *Link {
	name := key{u.Host, LocalName(u)}
	if known := f.byName[name]; known != nil || f.PageKey == nil {
		return known
	}
	known := f.byName[key{name: f.Identity(u)}]
	if known != nil && len(f.byName) < 4*MaxKnown {
		f.byName[name] = known
	}
	return known
}

// Add records the links of a source that stay on its host. It returns the page of each, or nil.
func (f *Frontier) Add(from Source, anchors []Anchor) []*Link {
	scope := from.Site.Host + " " + from.URL.Host
	if f.byReference[scope] == nil {
		f.byReference[scope] = map[string]*Link{}
	}
	cache, links := f.byReference[scope], make([]*Link, len(anchors))
	for i, a := range anchors {
		if a.Reference == "" || len(a.Reference) > safepath.MaxURLLen {
			continue
		}
		link, cached := cache[a.Reference]
		if !cached {
			link = f.resolve(from, a.Reference)
		}
		if !cached && f.references < 2*MaxKnown {
			cache[strings.Clone(a.Reference)] = link
			f.references++
		}
		if link != nil {
			links[i] = link
			f.update(link, from, a)
		}
	}
	switch {
	case from.Directory:
	case from.Link == nil:
		f.use(links, from.Versions, from.Name)
	default:
		f.use(links, from.Versions&from.Link.InUse, from.Name)
		f.hold(from.Link, heldLinks{from.Name, from.Versions &^ from.Link.InUse, links})
	}
	return links
}

// hold keeps the links of a page that only a directory or the other version has led to. They count
// once a link to that page is found.
func (f *Frontier) hold(page *Link, held heldLinks) {
	if held.versions != 0 && f.heldCount < maxHeld {
		f.held[page] = append(f.held[page], held)
		f.heldCount += len(held.links)
	}
}

// use records that a page that is in use on some versions has links.
func (f *Frontier) use(links []*Link, versions Versions, source string) {
	for _, l := range links {
		if l == nil || versions&^l.InUse == 0 {
			continue
		}
		added := versions &^ l.InUse
		l.InUse |= added
		if added&Canary != 0 {
			l.Source = source
		}
		for _, held := range f.held[l] {
			f.use(held.links, held.versions&added, held.source)
		}
	}
}

// resolve returns nil for a reference that is not a page of the site.
func (f *Frontier) resolve(from Source, reference string) *Link {
	if strings.HasPrefix(reference, "/") { // a path may start with two slashes
		reference = from.URL.Scheme + "://" + from.URL.Host + reference
	}
	target := Resolve(from.URL, reference)
	if target == nil || !safepath.IsPage(target) {
		return nil
	}
	if !classify.SameHost(from.URL, target) {
		f.countOtherSite(target.Scheme + "://" + target.Host)
		return nil
	}
	target.Scheme, target.Host = from.Site.Scheme, from.Site.Host
	// A relative link with a doubled slash would lead to the same pages under ever longer names.
	if known := f.byName[key{target.Host, strings.ReplaceAll(LocalName(target), "//", "/")}]; known != nil {
		return known
	}
	if known := f.Find(target); known != nil {
		return known
	}
	if len(f.Links) == MaxKnown {
		f.Incomplete = true
		return nil
	}
	link := &Link{URL: target, Source: from.Name, Depth: from.Depth + 1}
	f.Links = append(f.Links, link)
	f.byName[key{target.Host, LocalName(target)}] = link
	if f.PageKey != nil {
		f.byName[key{name: f.Identity(target)}] = link
	}
	return link
}

func (f *Frontier) countOtherSite(origin string) {
	if f.OtherSites[origin] > 0 || len(f.OtherSites) < maxOtherSites {
		f.OtherSites[origin]++
	}
}

// update queues a link again if a new source may allow the caller to request it.
func (f *Frontier) update(l *Link, from Source, a Anchor) {
	if !from.Directory {
		if from.Versions&^l.Linked&Canary != 0 {
			l.Source = from.Name
		}
		l.Linked |= from.Versions
	}
	before := *l
	l.Versions |= from.Versions
	l.compared = l.compared || from.Compared
	l.Public = l.Public || from.IsPrivate == nil || !from.IsPrivate(l.URL)
	l.InSitemap = l.InSitemap || from.Sitemap
	l.Followable = l.Followable || !from.NoFollow && !a.NoFollow
	if !l.queued && !l.Taken && *l != before {
		f.enqueue(l)
	}
}

// enqueue prefers pages near the first one. Each doubling of the pages of one kind counts as a
// further level, so that an archive or a calendar does not use up the limit. New links go first.
func (f *Frontier) enqueue(l *Link) {
	kind, priority := Kind(l.URL), l.Depth
	if l.IsNew() {
		kind, priority = "new", 0
	}
	priority += bits.Len(uint(f.kinds[kind] / MaxOfKind))
	f.kinds[kind]++
	for len(f.queues) <= priority {
		f.queues = append(f.queues, nil)
	}
	f.queues[priority] = append(f.queues[priority], l)
	l.queued = true
}

// Next returns the next page to consider, or nil. The caller sets Taken if it requests the page.
func (f *Frontier) Next() *Link {
	for priority, queue := range f.queues {
		if len(queue) > 0 {
			f.queues[priority] = queue[1:]
			queue[0].queued = false
			return queue[0]
		}
	}
	return nil
}
