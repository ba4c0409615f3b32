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

	"github.com/dodona-project/dodona/host/internal/state/rollouts"
	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/safepath"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	maxPages = 200
	// maxOfRoute keeps the pages of one route, such as /orders/*, from filling the list.
	maxOfRoute   = 3
	maxMediaType = 100
	halfLife     = 7 * 24 * time.Hour
)

// Key is the key of a service's remembered pages.
func Key(service string) string { return "svc/" + service + "/pages" }

func load(tx store.ReadTx, service string) (*statev1.RememberedPages, error) {
	record := &statev1.RememberedPages{}
	return record, rollouts.LoadOptional(tx, Key(service), record)
}

// Remember adds the visits of valid pages, and forgets the least important pages beyond the limit.
func Remember(tx store.Tx, service string, reported []*donav1.Page, now time.Time) error {
	reported = slices.DeleteFunc(slices.Clone(reported), func(p *donav1.Page) bool { return !valid(p) })
	if len(reported) == 0 {
		return nil
	}
	record, err := load(tx, service)
	if err != nil {
		return err
	}
	for _, p := range reported {
		next := &donav1.Page{Url: p.Url, MediaType: p.MediaType, CorsOrigin: p.CorsOrigin, Visits: p.Visits}
		if at := slices.IndexFunc(record.Pages, func(old *statev1.RememberedPage) bool { return old.GetPage().GetUrl() == p.Url }); at >= 0 {
			old := record.Pages[at]
			next.Visits += uint64(math.Round(weight(old, now)))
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

// valid repeats the proxy's checks, so that a rehearsal stays safe with any reporter.
func valid(p *donav1.Page) bool {
	u, err := safepath.ParseURL(p.GetUrl())
	if err != nil || u.Host == "" || u.RawQuery != "" {
		return false
	}
	mediaType, _, _ := mime.ParseMediaType(p.MediaType)
	validHeaders := mediaType == p.MediaType && len(mediaType) <= maxMediaType && safepath.CheckSite(p.CorsOrigin) == nil
	return validHeaders && safepath.Safe(u.Path, nil) && p.Visits <= limits.CountPerItem
}

// weight is the number of visits, of which older ones count less.
func weight(p *statev1.RememberedPage, now time.Time) float64 {
	age := max(now.Sub(time.Unix(p.ReportedUnix, 0)), 0)
	return float64(p.GetPage().GetVisits()) * math.Exp2(-float64(age)/float64(halfLife))
}

// rank puts the most visited page of every route first, then the second, and so on.
func rank(all []*statev1.RememberedPage, now time.Time) []*statev1.RememberedPage {
	slices.SortStableFunc(all, func(a, b *statev1.RememberedPage) int { return cmp.Compare(weight(b, now), weight(a, now)) })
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
// without those that it excludes.
func List(tx store.ReadTx, service string, spec *donav1.StartRolloutRequest) (pages []*donav1.Page, err error) {
	record, err := load(tx, service)
	var remembered []*donav1.Page
	for _, p := range record.Pages {
		remembered = append(remembered, p.GetPage())
	}
	site := siteOf(record.SiteUrl, remembered)
	var named []*donav1.Page
	for _, text := range slices.Concat(spec.GetRehearsePaths(), []string{site.String()}) {
		u, err := safepath.ParseURL(text)
		if err != nil {
			continue
		}
		page := &donav1.Page{Url: site.ResolveReference(u).String()}
		if at := indexOf(remembered, page.Url); at >= 0 {
			page = remembered[at]
		}
		named = append(named, page)
	}
	for _, p := range slices.Concat(named, remembered) {
		u, err := safepath.ParseURL(p.GetUrl())
		if err == nil && indexOf(pages, p.Url) < 0 && !safepath.Excluded(u.Path, spec.GetRehearseExclude()) {
			pages = append(pages, p)
		}
	}
	return pages, err
}

func indexOf(pages []*donav1.Page, pageURL string) int {
	return slices.IndexFunc(pages, func(p *donav1.Page) bool { return p.GetUrl() == pageURL })
}

// siteOf returns the URL of the site's first page. A registered URL takes precedence, because any
// visitor can send another Host header. Without any, it is only a path.
func siteOf(registered string, remembered []*donav1.Page) *url.URL {
	if u, err := safepath.ParseURL(registered); err == nil {
		return u
	}
	site, visits := &url.URL{Path: "/"}, map[string]uint64{}
	for _, p := range remembered {
		u, err := safepath.ParseURL(p.GetUrl())
		if err != nil {
			continue
		}
		root := &url.URL{Scheme: u.Scheme, Host: u.Host, Path: "/"}
		visits[root.String()] += p.Visits
		if visits[root.String()] > visits[site.String()] {
			site = root
		}
	}
	return site
}
