package fetch

import (
	"context"
	"errors"
	"net/http"
	"sync"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
	"github.com/dodona-project/dodona/internal/evidence/safepath"
)

// localAPIs has the other servers on this machine that stable's pages use.
type localAPIs struct {
	mu     sync.Mutex
	origin string // of stable's pages
	hosts  map[string]bool
}

// inUse reports whether stable has called any. Otherwise a call from the canary is a fault, such as
// a developer's URL in a build.
func (l *localAPIs) inUse() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.hosts) > 0
}

func (l *localAPIs) add(host, origin string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.hosts == nil {
		l.hosts = map[string]bool{}
	}
	l.hosts[host], l.origin = true, origin
}

// originFor returns stable's origin for a server that both versions share, which may allow no other.
func (l *localAPIs) originFor(host, own string) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.hosts[host] {
		return l.origin
	}
	return own
}

// localFile handles a request to another port of the visitor's own machine. It sends only reads,
// and none of the credentials that the user gave for a version.
func (y *relay) localFile(ctx context.Context, r *browser.Request) *browser.Response {
	e, own := y.variant.explorer, originOf(y.start)
	if e.Local != nil && y.variant.isStable {
		e.local.add(r.URL.Host, own)
	}
	if !e.local.inUse() {
		y.noteUndelivered(r)
		return &browser.Response{}
	}
	isRead := r.Method == http.MethodGet || r.Method == http.MethodHead || r.Method == http.MethodOptions
	hasPassword := y.page.LoggedIn && e.hasSecret(r.URL.String())
	if !isRead || hasPassword || safepath.Excluded(r.URL.Path, y.variant.Settings.Exclude) {
		y.noteUndelivered(r)
		return nil
	}
	y.completeHeader(r)
	origin := e.local.originFor(r.URL.Host, own)
	if r.Header.Get("Origin") != "" {
		r.Header.Set("Origin", origin)
	}
	req := &http.Request{Method: r.Method, URL: r.URL, Header: r.Header}
	got, err := y.exchange(e.Local, req.WithContext(ctx))
	switch {
	case errors.Is(err, ErrNotRelayed):
		return nil
	case errors.As(err, &dialError{}):
		y.noteUndelivered(r)
	case got.Header.Get(allowOrigin) == origin:
		got.Header.Set(allowOrigin, own)
	}
	return got
}
