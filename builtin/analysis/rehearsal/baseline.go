package rehearsal

import (
	"context"
	"net/http"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
)

// downAfter is how many failures show that a stable variant that has served nothing is down.
const downAfter = 20

// A baseline requests pages from stable, and has what a run knows about that variant as a whole.
type baseline struct {
	*scope
	current  int // the index of the endpoint in use, which changes when it fails
	failures int
	problem  string // the first reason why a page could not be compared
	advice   string // for that problem, if it has its own

	lost       error // why no endpoint can be reached any more
	unverified bool  // a page looked broken on the canary after that
}

func (b *baseline) endpoint() string { return b.stable.Endpoints[b.current] }

func (b *baseline) isDown() bool { return !b.stable.HasServed && b.failures >= downAfter }

// view tries other endpoints if one cannot be reached.
func (b *baseline) view(ctx context.Context, p *page) (w *fetch.View) {
	for range b.stable.Endpoints {
		w = b.stable.View(ctx, b.endpoint(), p.Target)
		if !w.Succeeded() {
			b.current = (b.current + 1) % len(b.stable.Endpoints)
		}
		if !w.Unreachable() {
			break
		}
	}
	if w.Transient() {
		b.failures++
	}
	return b.retryWithOrigin(ctx, p, w)
}

// retryWithOrigin serves an API that denies requests without an Origin. If that helps, all further
// requests for the page have one.
func (b *baseline) retryWithOrigin(ctx context.Context, p *page, denied *fetch.View) *fetch.View {
	mayRequireOrigin := denied.Status == http.StatusForbidden && p.CorsOrigin == "" && p.Reference == nil
	if !mayRequireOrigin || p.triedOrigin || b.stable.UsesForm(p.Target) {
		return denied
	}
	p.triedOrigin, p.SendsOrigin = true, true
	w := b.stable.View(ctx, denied.Endpoint, p.Target)
	if p.SendsOrigin = w.Succeeded(); !p.SendsOrigin {
		return denied
	}
	return w
}

// bansRehearsal reports whether a denial is due to a quota, because stable now also denies a public
// page that it has served.
func (b *baseline) bansRehearsal(ctx context.Context, denied *fetch.View) bool {
	served := b.stable.FirstServed[denied.Endpoint]
	hasControl := served != nil && !served.LoggedIn
	return denied.MayBeBan() && hasControl && b.stable.View(ctx, denied.Endpoint, served).MayBeBan()
}
