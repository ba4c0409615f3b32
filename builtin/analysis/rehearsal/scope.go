package rehearsal

import (
	"net/url"
	"time"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// A scope is what all parts of a run share: its settings and the clients of both variants.
type scope struct {
	options        Options
	explorer       *fetch.Explorer
	stable, canary *fetch.Variant
	site           *url.URL // its first page
	crawls         bool     // the user has asked for more than the representative pages
	followsLinks   bool     // otherwise only a sitemap adds pages
	accepted       []string
	warmup         time.Duration
	began          time.Time
}

// isUnpaced reports whether requests need no pauses at the moment.
func (s *scope) isUnpaced() bool {
	return s.options.Unpaced && !s.stable.Pacer.IsThrottled() && !s.canary.Pacer.IsThrottled()
}

// scaled returns a time limit for this run's kind of page.
func (s *scope) scaled(limit time.Duration) time.Duration {
	if s.explorer.Browser != nil {
		return 2 * limit
	}
	return limit
}

func (s *scope) isAccepted(p *page, symptom string) bool {
	return len(s.accepted) > 0 && classify.Covers(s.accepted, symptom+":"+p.exactName())
}

// isPastCrawlTime reports whether Options.CrawlTime allows no further crawled page. A site that is
// merely slow gets its full time, because a page that is left out may be broken.
func (s *scope) isPastCrawlTime() bool {
	isLate := s.options.CrawlTime > 0 && time.Since(s.began) > s.options.CrawlTime
	return isLate && (s.stable.Pacer.HasRateLimit() || s.canary.Pacer.HasRateLimit())
}

// onStable returns the asset under which stable serves a file of the canary.
func (s *scope) onStable(file fetch.Asset) fetch.Asset {
	moved := *file.URL
	if s.canary.Site != nil {
		moved.Scheme, moved.Host = s.site.Scheme, s.site.Host
	}
	return fetch.Asset{URL: &moved, Kind: file.Kind}
}
