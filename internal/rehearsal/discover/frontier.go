// Package discover finds the pages of a site for a rehearsal. It reads robots.txt and sitemaps, and
// keeps the list of known pages in the order in which to request them. It sends no request itself.
package discover

import (
	"math/bits"
	"net/url"
	"strings"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/safepath"
)

const (
	// MaxKnown limits the pages of a Frontier.
	MaxKnown = 20_000
	// MaxOfKind is how many pages represent one Kind, such as the posts of a blog.
	MaxOfKind = 8

	maxOtherSites = 100
)

// Versions is a set of the two versions.
type Versions uint8

// The members of Versions.
const (
	Stable Versions = 1 << iota
	Canary
)

// An Anchor is a link as a page has written it.
type Anchor struct {
	Reference string
	NoFollow  bool
}

// A Source is a page or a sitemap that has links.
type Source struct {
	Name      string
	Site      *url.URL // supplies the scheme and host of the resulting links
	URL, Base *url.URL // as the version served it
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
	URL        *url.URL
	Versions   Versions // that link to it, or list it
	Source     string   // a page that has the link, on the canary if possible
	Depth      int
	InSitemap  bool
	Followable bool // some link to it lacks nofollow
	Public     bool // some link to it is not confidential
	Published  bool // a page or a sitemap has it, and not only a directory
	Taken      bool // the caller has requested it

	compared, queued bool
}

// IsNew reports whether only the canary is known to have the link.
func (l *Link) IsNew() bool { return l.Versions == Canary && l.compared }

type key struct{ scope, name string }

// A Frontier has the known pages of both versions. It is not safe for concurrent use.
type Frontier struct {
	Links      []*Link
	Incomplete bool           // a limit has kept further pages from becoming known
	OtherSites map[string]int // distinct links, by origin

	byName      map[key]*Link
	byReference map[key]*Link // saves resolving the links of a menu on every page
	kinds       map[string]int
	queues      [][]*Link // by priority
}

// NewFrontier returns an empty Frontier.
func NewFrontier() *Frontier {
	return &Frontier{OtherSites: map[string]int{}, byName: map[key]*Link{}, byReference: map[key]*Link{}, kinds: map[string]int{}}
}

// Find returns nil for an unknown page.
func (f *Frontier) Find(u *url.URL) *Link { return f.byName[key{u.Host, LocalName(u)}] }

// Add records the links of a source that stay on its host.
func (f *Frontier) Add(from Source, anchors []Anchor) {
	root := from.Site.Host + " " + from.URL.Host + " " + from.Base.Host
	directory := root + from.Base.Path[:strings.LastIndexByte(from.Base.Path, '/')+1]
	for _, a := range anchors {
		if a.Reference == "" || len(a.Reference) > safepath.MaxURLLen {
			continue
		}
		cacheKey := key{directory, a.Reference}
		if a.Reference[0] == '/' || strings.HasPrefix(a.Reference, "https://") {
			cacheKey.scope = root
		}
		link, cached := f.byReference[cacheKey]
		if !cached {
			link = f.resolve(from, a.Reference)
			dependsOnPage := strings.ContainsAny(a.Reference[:1], "?#")
			if !dependsOnPage && len(f.byReference) < MaxKnown {
				f.byReference[cacheKey] = link
			}
		}
		if link != nil {
			f.update(link, from, a)
		}
	}
}

// resolve returns nil for a reference that is not a page of the site.
func (f *Frontier) resolve(from Source, reference string) *Link {
	target := Resolve(from.Base, reference)
	if target == nil || !safepath.IsPage(target) {
		return nil
	}
	if !classify.SameHost(from.URL, target) {
		f.countOtherSite(target.Scheme + "://" + target.Host)
		return nil
	}
	target.Scheme, target.Host = from.Site.Scheme, from.Site.Host
	name := key{target.Host, LocalName(target)}
	// A relative link with a doubled slash would lead to the same pages under ever longer names.
	if known := f.byName[key{target.Host, strings.ReplaceAll(name.name, "//", "/")}]; known != nil {
		return known
	}
	switch {
	case f.byName[name] != nil:
	case len(f.Links) == MaxKnown:
		f.Incomplete = true
	default:
		f.byName[name] = &Link{URL: target, Source: from.Name, Depth: from.Depth + 1}
		f.Links = append(f.Links, f.byName[name])
	}
	return f.byName[name]
}

func (f *Frontier) countOtherSite(origin string) {
	if f.OtherSites[origin] > 0 || len(f.OtherSites) < maxOtherSites {
		f.OtherSites[origin]++
	}
}

// update queues a link again if a new source may allow the caller to request it.
func (f *Frontier) update(l *Link, from Source, a Anchor) {
	before := *l
	isBetterSource := l.Versions&Canary == 0 || !l.Published
	if from.Versions&Canary != 0 && isBetterSource {
		l.Source = from.Name
	}
	l.Versions |= from.Versions
	l.compared = l.compared || from.Compared
	l.Public = l.Public || from.IsPrivate == nil || !from.IsPrivate(l.URL)
	l.Published = l.Published || !from.Directory
	l.InSitemap = l.InSitemap || from.Sitemap
	l.Followable = l.Followable || !from.NoFollow && !a.NoFollow
	if *l != before && !l.queued && !l.Taken {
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
