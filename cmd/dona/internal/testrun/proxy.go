package testrun

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/http/httputil"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/cmd/dona/internal/localport"
	"github.com/dodona-project/dodona/internal/evidence/classify"
)

const (
	loopbackHost = "127.0.0.1"
	maxElsewhere = 10
)

// A proxy is {url}. It sends every request to one version, with the headers of the site's proxy. It
// reports none to a host, so they are not visitors' calls.
type proxy struct {
	url     *url.URL
	target  Target
	links   *links
	secrets *secrets
	stop    func()

	mu      sync.Mutex
	traffic traffic
}

// traffic is what a proxy has seen.
type traffic struct {
	delivered   int
	undelivered error    // why the first request got no connection
	failure     error    // why the first other request got status 502
	elsewhere   []string // the other sites that redirects led to
}

// guard keeps other users from a proxy that lends out an identity. It returns nil if there is none, or
// if the tests run in a container, whose user is not known.
func (r *Runner) guard(target Target) func(net.Listener) net.Listener {
	if !target.MTLS || r.Container != nil {
		return nil
	}
	port := localport.Port{HTTP: true, Advice: "send the requests to {url} from the test command", Log: r.Log}
	return func(l net.Listener) net.Listener { return localport.NewUsers(netip.AddrPort{}).Guard(l, port) }
}

// startProxy serves until ctx ends or the proxy is closed. guard is optional.
func startProxy(ctx context.Context, target, other Target, s *secrets, guard func(net.Listener) net.Listener) (*proxy, error) {
	listener, err := localport.Listen(loopbackHost + ":0")
	if err != nil {
		return nil, fmt.Errorf("cannot listen for {url}: %w", err)
	}
	if guard != nil {
		listener = guard(listener)
	}
	p := &proxy{url: &url.URL{Scheme: "http", Host: listener.Addr().String()}, target: target, secrets: s}
	p.links = newLinks(p.url, target.Site, target.Origin, other.Site, other.Origin)
	quiet := log.New(io.Discard, "", 0)
	forward := &httputil.ReverseProxy{Rewrite: p.rewrite, Transport: p, ModifyResponse: p.modify, ErrorHandler: p.fail, ErrorLog: quiet}
	ctx, cancel := context.WithCancel(ctx)
	server := &http.Server{
		Handler: p.admit(forward), ReadHeaderTimeout: time.Minute, ErrorLog: quiet,
		BaseContext: func(net.Listener) context.Context { return ctx }, // it also ends upgraded connections
	}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(listener) }) // it ends with Close
	serving.Go(func() {
		<-ctx.Done()
		_ = server.Close()
	})
	p.stop = func() {
		cancel()
		serving.Wait()
	}
	return p, nil
}

func (p *proxy) close() traffic {
	p.stop()
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.traffic
}

func (p *proxy) record(change func(*traffic)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change(&p.traffic)
}

// admit rejects other host names, under which a page in a browser on this machine could use the proxy.
func (p *proxy) admit(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodConnect || !classify.IsLocal(&url.URL{Host: r.Host}) {
			err := fmt.Errorf("{url} accepts only requests for %s, and sets the Host header itself", p.url)
			p.record(func(t *traffic) { t.failure = cmp.Or(t.failure, err) })
			http.Error(w, err.Error(), http.StatusMisdirectedRequest)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func (p *proxy) rewrite(r *httputil.ProxyRequest) {
	site, header := cmp.Or(p.target.Site, p.url), r.Out.Header
	r.Out.URL.Scheme, r.Out.URL.Host, r.Out.Host = "http", p.target.Address, site.Host
	r.Out.URL.RawQuery = r.In.URL.RawQuery // also what ReverseProxy cannot parse
	header.Set("X-Forwarded-For", fetch.ClientAddress)
	header.Set("X-Forwarded-Host", site.Host)
	header.Set("X-Forwarded-Proto", site.Scheme)
	for _, name := range []string{"Origin", "Referer"} { // protection against CSRF compares them with the site
		if rest, isOwn := strings.CutPrefix(header.Get(name), p.url.String()); isOwn && (rest == "" || rest[0] == '/') {
			header.Set(name, originOf(site)+rest)
		}
	}
	if strings.Contains(header.Get("Accept-Encoding"), "gzip") { // links can read no other encoding
		header.Set("Accept-Encoding", "gzip")
	} else {
		header.Set("Accept-Encoding", "identity")
	}
	p.secrets.observe(header)
}

// RoundTrip counts the requests that have reached the version.
func (p *proxy) RoundTrip(req *http.Request) (*http.Response, error) {
	var connected atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }}
	resp, err := p.target.Transport.RoundTrip(req.WithContext(httptrace.WithClientTrace(req.Context(), trace)))
	p.record(func(t *traffic) {
		switch {
		case err == nil || connected.Load():
			t.delivered++
		case req.Context().Err() == nil:
			t.undelivered = cmp.Or(t.undelivered, fmt.Errorf("cannot connect to %s: %w", p.target.Name, err))
		}
	})
	return resp, err
}

func (p *proxy) modify(resp *http.Response) error {
	p.secrets.observe(resp.Header)
	p.links.rewriteHeader(resp.Header)
	if err := p.checkRedirect(resp); err != nil {
		return err
	}
	return p.links.rewriteBody(resp)
}

// checkRedirect fails for a redirect that may lead to the live site, where the tests would pass
// whatever this version does.
func (p *proxy) checkRedirect(resp *http.Response) error {
	to, err := url.Parse(resp.Header.Get("Location"))
	isRedirect := err == nil && resp.StatusCode/100 == 3
	if !isRedirect || to.Host == "" || to.Host == p.url.Host {
		return nil
	}
	p.record(func(t *traffic) {
		if len(t.elsewhere) < maxElsewhere && !slices.Contains(t.elsewhere, to.Host) {
			t.elsewhere = append(t.elsewhere, to.Host)
		}
	})
	if p.target.Site == nil {
		return fmt.Errorf("%s redirects to %.100s, which may be the live site, because the site's URL is unknown; set it with --rehearse --rehearse-url URL", p.target.Name, to.Host)
	}
	return nil
}

func (p *proxy) fail(w http.ResponseWriter, _ *http.Request, err error) {
	if !errors.Is(err, context.Canceled) {
		p.record(func(t *traffic) { t.failure = cmp.Or(t.failure, err) })
	}
	http.Error(w, "dona: "+err.Error(), http.StatusBadGateway)
}

func originOf(u *url.URL) string { return u.Scheme + "://" + u.Host }
