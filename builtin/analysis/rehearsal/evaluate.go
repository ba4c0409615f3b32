package rehearsal

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/report"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/rules"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/safepath"
	"github.com/dodona-project/dodona/internal/spec/explore"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// DefaultCrawlTime is the CrawlTime for a user who has set no page limit.
const DefaultCrawlTime = time.Minute

// Options are what a rehearsal gets from the program that runs it. Only Transport is required.
type Options struct {
	Transport http.RoundTripper // to the endpoints
	Browser   browser.Browser   // optional; it opens the pages
	Public    http.RoundTripper // for the browser's scripts and style sheets from other sites
	Local     http.RoundTripper // for its reads from other ports of this machine, if stable's pages use any
	Secret    string            // the password or header value of the login

	// BothVersions also crawls stable, and reports changed text. The result is then for the user who
	// listed the pages, so it shows their queries, and names the options of dona compare.
	BothVersions bool
	// Unpaced is for versions without visitors. Static ones are files, which need no time to start.
	Unpaced, Static bool
	// CrawlTime is how long after the start a crawled page may be begun, once a version has a rate
	// limit. Otherwise, and with 0, the time depends on explore_pages.
	CrawlTime time.Duration
	// IgnoreRobots ignores robots.txt, and a nofollow that applies to a whole page.
	IgnoreRobots bool
	// StableFiles and CanaryFiles are known paths, like those of a sitemap.
	StableFiles, CanaryFiles []string
	// PageKey is optional. The paths for which it returns the same key, other than "", are one page.
	PageKey func(urlPath string) string
	// Credentials are removed from the reported text.
	Credentials []string

	// CanarySite replaces the scheme and host of each page for the canary.
	CanarySite *url.URL
	// PictureWidth and Pictures select screenshots of the first differing and changed pages.
	PictureWidth, Pictures int
	// Progress is called before each comparison of a page.
	Progress func(done, total int)
	// Suspect is called as soon as a page seems to differ.
	Suspect func(reason string)
}

// Run runs a rehearsal. The reply's value is the number of pages that work on both variants. If no
// page can be compared, it passes with the value 0, because a broken stable must not block its fix.
func Run(ctx context.Context, o Options, req *pluginv1.EvaluateRequest) *report.Result {
	switch {
	case req.GetRehearsal() == nil:
		return &report.Result{Reply: Missing("select this plugin with rehearse: true or --rehearse")}
	case len(req.CanaryAddresses) == 0:
		return &report.Result{Reply: Missing(req.CanaryVariant + " has no endpoint")}
	case len(req.StableAddresses) == 0:
		return &report.Result{Reply: passed(0, "nothing was compared: "+req.StableVariant+" has no endpoint")}
	}
	r := newRun(o, req)
	ctx, r.explorer.Stop = context.WithTimeout(ctx, rehearse.TimeLimit+r.warmup+r.crawl.extraTime())
	defer r.explorer.Stop()
	trend := r.compareAll(ctx)
	s := &summary{run: r}
	s.coverage = s.measureCoverage()
	reply := s.reply(ctx, req, trend)
	if r.stable.Session.Refusals > 0 {
		reply.State = append(reply.State, loginRefused...)
	}
	return s.result(ctx, reply)
}

// Missing returns the reply of a rehearsal that the host must repeat.
func Missing(detail string) *pluginv1.EvaluateReply {
	return &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_MISSING, Detail: detail}
}

// reply has the verdict on a run, whose series may have found a trend.
func (s *summary) reply(ctx context.Context, req *pluginv1.EvaluateRequest, trend *rules.Loss) *pluginv1.EvaluateReply {
	reply := &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_MISSING}
	state := stateOf(req)
	// The next run has current addresses. If they are the same, stable is down.
	mayRepeat := !req.DryRun && !slices.Equal(bytes.TrimSuffix(req.State, loginRefused), state)
	mayBeReplaced := mayRepeat && (s.stable.WasReached || s.baseline.unverified)
	switch {
	case s.ledger.hasDifference():
		reply = s.breach(s.ledger.pagesWhere(isDifferent))
	case s.explorer.Err != nil:
		reply.Detail = s.explorer.Err.Error()
	case ctx.Err() != nil:
		reply.Detail = "the pages responded too slowly to finish the rehearsal; exclude slow ones with rehearse_exclude"
	case s.confirmation.unreachable != nil:
		reply.Detail = fmt.Sprintf("the host reaches %s, but not %s: %v", s.stable.Name, s.canary.Name, s.confirmation.unreachable)
	case s.baseline.lost != nil && mayBeReplaced:
		reply.Detail = fmt.Sprintf("%s cannot be reached from the host, so the rehearsal will be repeated: %v", s.stable.Name, s.baseline.lost)
		reply.State = state
	case !s.confirmation.mayPass():
		p := s.ledger.pagesWhere(isUnconfirmed)[0]
		reply.Detail = fmt.Sprintf("%s %s, but an outage or a rate limit prevented the confirmation", s.ledger.describeRequest(p, s.canary), p.loss.What)
	case trend != nil:
		reply.Verdict = donav1.Verdict_VERDICT_BREACH
		reply.Detail = fmt.Sprintf("%s %s; %s %s", s.canary.Name, trend.What, s.stable.Name, trend.Stable)
		reply.Differences = []string{trend.Symptom}
	case s.series.interrupted:
		reply.Detail = fmt.Sprintf("%s seems slow or fails some requests, but an outage or a rate limit of %s prevented the confirmation", s.canary.Name, s.stable.Name)
	default:
		reply = s.pass()
	}
	return reply
}

// loginRefused ends the state once stable has rejected the password, so that a repeated rehearsal
// does not lock the account.
var loginRefused = []byte(";refused")

// stateOf identifies stable's addresses.
func stateOf(req *pluginv1.EvaluateRequest) []byte {
	return fmt.Append(nil, classify.Hash(strings.Join(slices.Sorted(slices.Values(req.StableAddresses)), " ")))
}

// newLedger returns the listed and remembered pages, within their scope.
func newLedger(o Options, req *pluginv1.EvaluateRequest) *ledger {
	in := req.Rehearsal
	explores := explore.IsOn(in.Explore) || rehearse.RequiresBrowser(in)
	followsLinks := explore.FollowsLinks(in.Explore)
	wholeSite := in.ExplorePages > 0 || o.BothVersions || !followsLinks // only the crawl reads sitemaps
	s := &scope{
		options: o, accepted: in.Accepted, warmup: min(time.Duration(in.WarmupSeconds)*time.Second, rehearse.MaxWarmup), began: time.Now(),
		crawls: explores && wholeSite, followsLinks: followsLinks,
		explorer: &fetch.Explorer{
			Transport: o.Transport, Browser: o.Browser, Public: o.Public, Local: o.Local, Secret: o.Secret,
			Explores: explores, KeepLines: o.BothVersions, Static: o.Static,
		},
	}
	l := &ledger{scope: s}
	l.pages, s.site = pagesOf(in)
	// If the user lists the first page, the last listed one may be on another host.
	at := slices.IndexFunc(l.pages, func(p *page) bool { return p.Url == req.Site+"/" })
	if in.Login != nil && at >= 0 && !classify.SameHost(l.pages[at].URL, s.site) {
		s.site = l.pages[at].URL
	}
	for _, p := range l.pages {
		p.First = p.URL == s.site
	}
	s.stable, s.canary = fetch.NewVariants(s.explorer, in, len(l.pages), o.Unpaced)
	s.stable.Name, s.stable.Endpoints = req.StableVariant, req.StableAddresses[:min(len(req.StableAddresses), maxEndpoints)]
	s.canary.Name, s.canary.Endpoints = req.CanaryVariant, req.CanaryAddresses[:min(len(req.CanaryAddresses), maxEndpoints)]
	s.canary.Site = o.CanarySite
	if bytes.HasSuffix(req.State, loginRefused) {
		s.stable.Session.Refusals++
	}
	if all := len(req.CanaryAddresses); all > maxEndpoints {
		l.note("only %d of the %d endpoints of %s were tested", maxEndpoints, all, s.canary.Name)
	}
	return l
}

// pagesOf also returns the site's first page, which is the last of the listed ones.
func pagesOf(in *pluginv1.Rehearsal) (pages []*page, site *url.URL) {
	for _, p := range in.Pages {
		u, err := safepath.ParseURL(p.Url)
		if err != nil || safepath.Excluded(u.Path, in.Exclude) {
			continue
		}
		if u.Host == "" { // no proxy has reported the site's name yet
			u.Scheme, u.Host = "http", "localhost"
		}
		if site == nil || p.Listed {
			site = u
		}
		pages = append(pages, newPage(&fetch.Target{Page: p, URL: u}))
	}
	return pages, site
}
