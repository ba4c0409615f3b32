package pages

import (
	"slices"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/safepath"
)

const maxListedSites = 5

// Addresses returns the scheme and host of the registered site, or else of the first few sites
// that visitors have requested.
func Addresses(tx store.ReadTx, service string) (sites []string, _ error) {
	record, err := load(tx, service)
	add := func(pageURL string) {
		u, err := safepath.ParseURL(pageURL)
		if err != nil || u.Host == "" {
			return
		}
		if site := u.Scheme + "://" + u.Host; !slices.Contains(sites, site) {
			sites = append(sites, site)
		}
	}
	add(record.SiteUrl)
	if len(sites) == 0 {
		for _, p := range record.Pages {
			add(p.GetPage().GetUrl())
		}
	}
	return sites[:min(len(sites), maxListedSites)], err
}
