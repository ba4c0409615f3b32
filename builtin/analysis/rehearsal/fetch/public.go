package fetch

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"syscall"
	"time"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
	"github.com/dodona-project/dodona/sdk/worker/target"
)

// publicDialTime is short, because a firewall may drop every connection to another site.
const publicDialTime = 3 * time.Second

// NewPublicTransport returns a transport for Options.Public. It connects only to the web ports of
// public addresses, which it checks after resolving a name.
func NewPublicTransport() *http.Transport {
	dialer := net.Dialer{Timeout: publicDialTime, Control: func(_, address string, _ syscall.RawConn) error { return checkPublic(address) }}
	return NewTransport(dialer.DialContext)
}

func checkPublic(address string) error {
	to, err := netip.ParseAddrPort(address)
	isWeb := to.Port() == 80 || to.Port() == 443
	if err != nil || !isWeb || target.ClassOf(to.Addr()) != target.Public {
		return errors.New("not a public web server")
	}
	return nil
}

// publicFile fetches a script or a style sheet from another site, and withholds everything else. It
// sends none of the page's headers. Both variants get the same result.
func (y *relay) publicFile(ctx context.Context, r *browser.Request) *browser.Response {
	e := y.variant.explorer
	isCode := r.Kind == browser.Script || r.Kind == browser.StyleSheet
	if !isCode || e.Public == nil {
		return nil
	}
	key := assetKey{url: r.URL.String()}
	if y.page.LoggedIn && e.hasSecret(key.url) {
		return nil
	}
	if cached, found := e.publicFiles.get(key); found {
		return cached
	}
	req := &http.Request{Method: http.MethodGet, URL: r.URL, Header: http.Header{"User-Agent": {UserAgent}}}
	got, err := y.exchange(e.Public, req.WithContext(ctx))
	// Any other failure may be an outage, or a refusal of this client.
	isDefinite := got.Status < http.StatusBadRequest || got.Status == http.StatusNotFound
	if err == nil && isDefinite {
		got.Header.Set("Access-Control-Allow-Origin", "*") // some servers send it only in reply to an Origin
	} else {
		got = nil
	}
	if ctx.Err() == nil {
		e.publicFiles.put(key, got)
	}
	return got
}
