//go:build linux

package apps

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// otherOrigin has the empty page from which testdata/browser.mjs calls APIs.
const otherOrigin = "frontend.test"

// A visitor is one person's machine. Its clients use a forward proxy, which resolves the site's
// host name and gives them a source address of their own. npm, git and promtool keep no cookies,
// so nothing else distinguishes their users.
type visitor struct {
	site    *site
	target  string // the address of the site
	proxy   string // the URL of the forward proxy
	dialer  net.Dialer
	number  int         // from 1, in order of arrival
	session http.Client // for the clients that need no browser
	version string      // the variant that sent the session's last response, if the application reports it
}

func (s *site) newVisitor(target string) *visitor {
	s.clients++
	v := &visitor{site: s, target: target, number: s.clients}
	v.dialer.LocalAddr = &net.TCPAddr{IP: net.IPv4(127, 0, 1, byte(s.clients))}
	transport := &http.Transport{DialContext: v.dial, DisableCompression: true}
	jar, err := cookiejar.New(nil)
	systest.Must(s.t, err)
	v.session = http.Client{Transport: transport, Jar: jar, Timeout: systest.Patience}
	forward := &httputil.ReverseProxy{
		Rewrite:   func(*httputil.ProxyRequest) {},
		Transport: transport,
		ErrorLog:  log.New(io.Discard, "", 0), // the client gets a 502
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method == http.MethodConnect:
			v.tunnel(w, r)
		case r.Host == otherOrigin:
			w.Header().Set("Content-Type", "text/html")
		default:
			forward.ServeHTTP(w, r)
		}
	}))
	s.t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
		transport.CloseIdleConnections()
	})
	v.proxy = server.URL
	return v
}

func (v *visitor) url(path string) string { return "http://" + v.site.host + path }

// dial connects only to the site.
func (v *visitor) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if address != v.site.host+":80" {
		return nil, fmt.Errorf("%s is not the site", address)
	}
	return v.dialer.DialContext(ctx, network, v.target)
}

// tunnel serves CONNECT, which browsers use for WebSockets.
func (v *visitor) tunnel(w http.ResponseWriter, r *http.Request) {
	server, err := v.dial(r.Context(), "tcp", r.Host)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	defer func() { _ = server.Close() }()
	client, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer func() { _ = client.Close() }()
	if _, err := io.WriteString(client, "HTTP/1.1 200 OK\r\n\r\n"); err != nil {
		return
	}
	// An error ends the tunnel as a close does.
	var copying sync.WaitGroup
	copying.Go(func() {
		_, _ = io.Copy(server, buffered)
		_ = server.Close()
	})
	_, _ = io.Copy(client, server)
	_ = client.Close()
	copying.Wait()
}

// reachSite fails until the application responds through the proxy.
func (v *visitor) reachSite() error {
	proxy, err := url.Parse(v.proxy)
	if err != nil {
		return err
	}
	transport := &http.Transport{Proxy: http.ProxyURL(proxy), DisableKeepAlives: true}
	client := http.Client{Transport: transport, Timeout: systest.Patience}
	response, err := client.Head(v.url("/"))
	if err != nil {
		return err
	}
	if response.StatusCode >= http.StatusBadGateway {
		err = errors.New(response.Status)
	}
	return errors.Join(err, response.Body.Close())
}
