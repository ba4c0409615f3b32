// Package pages keeps the pages that proxies report for a service, and lists those that a
// rehearsal requests.
package pages

import (
	"cmp"
	"math"
	"mime"
	"net/url"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/safepath"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	maxPages = 200
	// maxOfRoute keeps the pages of one route, such as /orders/*, from filling the list.
	maxOfRoute   = 3
	maxMediaType = 100
	halfLife     = 7 * 24 * time.Hour
	lifetime     = 90 * 24 * time.Hour // after a page's last report
	// assumedAddresses stands for a count that a report or a stored page omits. A page needs two clients to be reported.
	assumedAddresses = 2
)

// Key is the key of a service's remembered pages.
func Key(service string) string { return "svc/" + service + "/pages" }

func load(tx store.ReadTx, service string) (*statev1.RememberedPages, error) {
	record := &statev1.RememberedPages{}
	return record, records.LoadOptional(tx, Key(service), record)
}

// Remember adds the visits of valid pages, and forgets expired pages and the least important ones
// beyond the limit. A site without visitors therefore keeps its pages. The list prefers different
// routes, then more client addresses, then recent visits.
func Remember(tx store.Tx, service string, reported []*donav1.Page, now time.Time) error {
	reported = slices.DeleteFunc(slices.Clone(reported), func(p *donav1.Page) bool { return !valid(p) })
	if len(reported) == 0 {
		return nil
	}
	record, err := load(tx, service)
	if err != nil {
		return err
	}
	record.Pages = slices.DeleteFunc(record.Pages, func(p *statev1.RememberedPage) bool {
		return now.Sub(time.Unix(p.ReportedUnix, 0)) > lifetime
	})
	for _, p := range reported {
		next := &donav1.Page{Url: p.Url, MediaType: p.MediaType, CorsOrigin: p.CorsOrigin, Visits: p.Visits, Addresses: p.Addresses}
		if at := slices.IndexFunc(record.Pages, func(old *statev1.RememberedPage) bool { return old.GetPage().GetUrl() == p.Url }); at >= 0 {
			old := record.Pages[at]
			next.Visits += decayed(old.Page.Visits, old, now)
			next.Addresses = max(next.Addresses, decayed(old.Page.Addresses, old, now)) // they may be the same ones
			next.MediaType = cmp.Or(next.MediaType, old.Page.MediaType)
			next.CorsOrigin = cmp.Or(next.CorsOrigin, old.Page.CorsOrigin)
			record.Pages = slices.Delete(record.Pages, at, at+1)
		}
		record.Pages = append(record.Pages, &statev1.RememberedPage{Page: next, ReportedUnix: now.Unix()})
	}
	record.Pages = rank(record.Pages, now)
	return store.Save(tx, Key(service), record)
}

// SetSite records the URL of the first page of a site.
func SetSite(tx store.Tx, service, siteURL string) error {
	record, err := load(tx, service)
	if err != nil || siteURL == "" || siteURL == record.SiteUrl {
		return err
	}
	record.SiteUrl = siteURL
	return store.Save(tx, Key(service), record)
}

// SetExplore records the explore settings that an endpoint specifies. They are kept apart from the
// template, so that a later version can change them, while a service file still overrides them.
func SetExplore(tx store.Tx, service, mode string, limit uint32) error {
	record, err := load(tx, service)
	if err != nil {
		return err
	}
	mode = cmp.Or(mode, record.Explore)
	limit = cmp.Or(limit, record.ExplorePages)
	if mode == record.Explore && limit == record.ExplorePages {
		return nil
	}
	record.Explore, record.ExplorePages = mode, limit
	return store.Save(tx, Key(service), record)
}

// RegisteredExplore returns the settings from SetExplore, or zero values.
func RegisteredExplore(tx store.ReadTx, service string) (mode string, limit uint32, err error) {
	record, err := load(tx, service)
	return record.Explore, record.ExplorePages, err
}

// RegisteredOrigin returns the scheme and host from SetSite, or "". Unlike Origin, it never comes
// from a visitor's Host header, so a secret may be sent there.
func RegisteredOrigin(tx store.ReadTx, service string) (string, error) {
	record, err := load(tx, service)
	if err != nil || record.SiteUrl == "" {
		return "", err
	}
	site, err := safepath.ParseURL(record.SiteUrl)
	if err != nil {
		return "", err
	}
	return site.Scheme + "://" + site.Host, nil
}

// valid repeats and extends the proxy's checks, so that a rehearsal stays safe with any reporter.
func valid(p *donav1.Page) bool {
	u, err := safepath.ParseURL(p.GetUrl())
	if err != nil || u.Host == "" || u.RawQuery != "" {
		return false
	}
	mediaType, _, _ := mime.ParseMediaType(p.MediaType)
	validHeaders := mediaType == p.MediaType && len(mediaType) <= maxMediaType && safepath.CheckSite(p.CorsOrigin) == nil
	validPath := safepath.SafeToRemember(u) && !classify.IsHidden(u.Path)
	return validHeaders && validPath && p.Visits <= limits.CountPerItem
}

// decayed reduces a count of a page by its age. It rounds, so that a new page does not displace an
// equal one that is a moment older.
func decayed[T uint32 | uint64](count T, p *statev1.RememberedPage, now time.Time) T {
	age := max(now.Sub(time.Unix(p.ReportedUnix, 0)), 0)
	return T(math.Round(float64(count) * math.Exp2(-float64(age)/float64(halfLife))))
}

// rank puts the most widely used page of every route first, then the second, and so on. Addresses
// count before visits, of which one client can make any number.
func rank(all []*statev1.RememberedPage, now time.Time) []*statev1.RememberedPage {
	addresses := func(p *statev1.RememberedPage) uint32 {
		return max(1, decayed(cmp.Or(p.GetPage().GetAddresses(), assumedAddresses), p, now))
	}
	visits := func(p *statev1.RememberedPage) uint64 { return decayed(p.GetPage().GetVisits(), p, now) }
	slices.SortStableFunc(all, func(a, b *statev1.RememberedPage) int {
		return cmp.Or(cmp.Compare(addresses(b), addresses(a)), cmp.Compare(visits(b), visits(a)))
	})
	var tiers [maxOfRoute][]*statev1.RememberedPage
	seen := map[string]int{}
	for _, p := range all {
		u, err := url.Parse(p.GetPage().GetUrl())
		if err != nil {
			continue
		}
		route := classify.Route("GET", u.Path)
		if tier := seen[route]; tier < maxOfRoute {
			tiers[tier] = append(tiers[tier], p)
		}
		seen[route]++
	}
	ranked := slices.Concat(tiers[:]...)
	return ranked[:min(len(ranked), maxPages)]
}

// List returns the pages that a rollout lists, the site's first page and the remembered ones,
// without those that it excludes. A page with a name that the site need not serve gets the main one.
func List(tx store.ReadTx, service string, spec *donav1.StartRolloutRequest) (pages []*donav1.Page, err error) {
	record, err := load(tx, service)
	remembered := validPages(record)
	seen := originsOf(remembered)
	site := seen.firstPage(record.SiteUrl, spec.GetRehearsePaths())
	required := seen.aliases(site, record.SiteUrl != "")
	var named []*donav1.Page
	for _, text := range slices.Concat(spec.GetRehearsePaths(), []string{site.String()}) {
		u, err := safepath.ParseURL(text)
		if err != nil {
			continue
		}
		u = site.ResolveReference(u)
		required = append(required, rootOf(u))
		page := &donav1.Page{Url: u.String()}
		if at := indexOf(remembered, page.Url); at >= 0 {
			page = remembered[at]
		}
		page.Listed = true
		named = append(named, page)
	}
	for _, p := range slices.Concat(named, remembered) {
		u, err := safepath.ParseURL(p.GetUrl())
		if err != nil || safepath.Excluded(u.Path, spec.GetRehearseExclude()) {
			continue
		}
		if !slices.Contains(required, rootOf(u)) {
			u.Scheme, u.Host = site.Scheme, site.Host
			p = &donav1.Page{Url: u.String(), MediaType: p.MediaType, Visits: p.Visits, Addresses: p.Addresses}
			if indexOf(remembered, p.Url) >= 0 {
				continue
			}
		}
		if indexOf(pages, p.Url) < 0 {
			pages = append(pages, p)
		}
	}
	return pages, err
}

// Origin returns the scheme and host of a service's site, or "" if they are unknown. listed are
// the rollout's rehearse_paths.
func Origin(tx store.ReadTx, service string, listed ...string) (string, error) {
	record, err := load(tx, service)
	site := originsOf(validPages(record)).firstPage(record.SiteUrl, listed)
	if site.Host == "" {
		return "", err
	}
	return site.Scheme + "://" + site.Host, err
}

func validPages(record *statev1.RememberedPages) (pages []*donav1.Page) {
	for _, p := range record.Pages {
		if valid(p.GetPage()) { // the rules may have become stricter since it was stored
			pages = append(pages, p.Page)
		}
	}
	return pages
}

func indexOf(pages []*donav1.Page, pageURL string) int {
	return slices.IndexFunc(pages, func(p *donav1.Page) bool { return p.GetUrl() == pageURL })
}
