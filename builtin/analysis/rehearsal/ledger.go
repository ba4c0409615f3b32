package rehearsal

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/safepath"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
)

// maxKeptNotes applies to each rank.
const maxKeptNotes = 500

// A rank orders the notes, because a check's detail has only the first ones.
type rank int

const (
	aboutLogin rank = iota
	urgent
	ordinary
)

type note struct {
	text, page string
	rank       rank
}

func (n note) isConsoleError() bool {
	return n.page != "" && strings.HasSuffix(n.text, rehearse.ConsoleMark)
}

// A ledger has the pages of a run, and its notes. Only its method settle gives a page an outcome.
type ledger struct {
	*scope
	pages       []*page
	differences int
	notes       [ordinary + 1][]note
}

func (l *ledger) pagesWhere(matches func(*page) bool) []*page {
	return slices.DeleteFunc(slices.Clone(l.pages), func(p *page) bool { return !matches(p) })
}

func (l *ledger) hasDifference() bool { return l.differences > 0 }

// firstPage requires that some page is not excluded.
func (l *ledger) firstPage() *page {
	return l.pages[slices.IndexFunc(l.pages, func(p *page) bool { return p.First })]
}

// add returns the text of the note, or "" if there are too many.
func (l *ledger) add(n note) string {
	kept := &l.notes[n.rank]
	switch {
	case slices.ContainsFunc(*kept, func(other note) bool { return other.text == n.text }):
	case len(*kept) == maxKeptNotes:
		return ""
	default:
		*kept = append(*kept, n)
	}
	return n.text
}

func (l *ledger) note(format string, args ...any) string {
	return l.add(note{text: fmt.Sprintf(format, args...), rank: ordinary})
}

// notePage continues "GET / on v2".
func (l *ledger) notePage(p *page, r rank, what string) {
	l.add(note{l.describeRequest(p, l.canary) + " " + what, l.nameOf(p), r})
}

// noteOnce names only the first page of the canary that has a fault.
func (l *ledger) noteOnce(p *page, what string) {
	isSame := func(n note) bool {
		return strings.HasSuffix(n.text, what) || strings.HasSuffix(n.text, what+rehearse.ConsoleMark)
	}
	if !slices.ContainsFunc(l.notes[ordinary], isSame) {
		l.notePage(p, ordinary, what)
	}
}

func (l *ledger) allNotes() []note { return slices.Concat(l.notes[:]...) }

// announce reports a page's first loss, before it is confirmed.
func (l *ledger) announce(p *page, what string) {
	if l.options.Suspect != nil && !p.announced {
		l.options.Suspect(l.describeRequest(p, l.canary) + " " + what)
	}
	p.announced = true
}

// working names the pages that work, and once each login page that was compared in place of others.
func (l *ledger) working() (names []string) {
	for _, p := range l.pagesWhere(func(p *page) bool { return p.outcome == works && !p.isAlternative }) {
		names = append(names, l.nameOf(p))
	}
	for _, p := range l.pagesWhere(func(p *page) bool { return p.matched && p.cause == loginRequired && !p.LoggedIn }) {
		if p.Reference == nil || !p.Reference.LeadsToLogin() {
			continue
		}
		if login := l.hostOf(p.URL) + discover.Route(p.Reference.URL); !slices.Contains(names, login) {
			names = append(names, login)
		}
	}
	return names
}

// isUntested leaves out a page that requires a login, if it was also opened with the test account.
func (l *ledger) isUntested(p *page) bool {
	replaces := func(other *page) bool { return other.LoggedIn && other != p && *other.URL == *p.URL }
	isReplaced := p.cause == loginRequired && !p.Crawled && slices.ContainsFunc(l.pages, replaces)
	return p.outcome == untested && !isReplaced && !p.isAlternative
}

// describe returns a sentence such as "GET / on v2 returns 404; it works on v1".
func (l *ledger) describe(p *page) string {
	text := l.describeRequest(p, l.canary) + " " + p.loss.What
	if p.loss.Symptom != classify.ChangedField { // which describes both variants
		text += fmt.Sprintf("; it %s on %s", cmp.Or(p.loss.Stable, "works"), l.stable.Name)
	}
	if p.endpoint != "" {
		text += "; the endpoint is " + p.endpoint + ", and another one works"
	}
	needsSource := p.Crawled || p.loss.Symptom == classify.NotFound.String()
	if needsSource && p.isLinkedOn(discover.Canary) {
		text += "; the link is on " + p.link.Source
	}
	if typed := l.typedURL(p); typed != l.pathOf(p) {
		text += "; the URL is " + typed
	}
	return text
}

// typedURL is a page's path. For dona compare, it includes a listed query without its secrets.
func (l *ledger) typedURL(p *page) string {
	if l.options.BothVersions && p.hasListedQuery() {
		return safepath.WithoutSecrets(p.URL.RequestURI())
	}
	return p.URL.EscapedPath()
}

// pathOf includes the query only if another listed page has the same path.
func (l *ledger) pathOf(p *page) string {
	isTwin := func(other *page) bool {
		return other.Listed && other.URL.Path == p.URL.Path && other.URL.RawQuery != p.URL.RawQuery
	}
	if p.hasListedQuery() && slices.ContainsFunc(l.pages, isTwin) {
		return l.typedURL(p)
	}
	return p.URL.EscapedPath()
}

func (l *ledger) describeRequest(p *page, v *fetch.Variant) string {
	if p.Landing {
		return fmt.Sprintf("the page that follows the login at %.120s on %s", p.URL.EscapedPath(), v.Name)
	}
	return fmt.Sprintf("GET %s on %s", l.nameOf(p), v.Name)
}

// nameOf omits what may be confidential: a query that is not from a link, and the path of a page
// that is not public.
func (l *ledger) nameOf(p *page) string {
	switch {
	case p.Landing:
		return fmt.Sprintf("%.120s (after logging in)", p.URL.EscapedPath())
	case p.LoggedIn:
		return fmt.Sprintf("%.120s (logged in)", l.pathOf(p))
	case p.IsLinked():
		return fmt.Sprintf("%s%.120s", l.hostOf(p.URL), discover.LocalName(p.URL))
	case !p.isPublic():
		return l.hostOf(p.URL) + strings.TrimPrefix(p.route(), "GET ")
	}
	return fmt.Sprintf("%s%.120s", l.hostOf(p.URL), l.pathOf(p))
}

// hostOf returns "" for the site's main host.
func (l *ledger) hostOf(u *url.URL) string {
	if classify.SameHost(u, l.site) {
		return ""
	}
	return fmt.Sprintf("%.64s", u.Host)
}
