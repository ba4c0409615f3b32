package ship

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/setup"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/shipcheck"
	"github.com/dodona-project/dodona/internal/process/backoff"
)

const (
	requestTimeout = 30 * time.Second
	// closedTimeout is short, because a site that hangs must not delay its fix or its rollback.
	closedTimeout = 3 * time.Second
)

// proxyPatience is how long the proxy may take to start, or to learn of a version. Tests shorten it.
var proxyPatience = 10 * time.Second

// A visit sends requests for the site to this machine's proxy, whatever the site's DNS records are.
type visit struct {
	addresses    []string // the first one that accepts a connection is used
	scheme, host string
	health       string
	wasClosed    bool // see IsClosed
}

// IsClosed reports whether the application itself returns 503 for its home page, as for maintenance.
// It is false if the proxy returns its own 503, or if there is no response.
func (s *Site) IsClosed(ctx context.Context) bool {
	v, err := s.newVisit(ctx)
	return err == nil && v.isClosed(ctx)
}

// CheckProxy requests the site through the proxy. It fails if visitors cannot reach the application,
// and warns if that only does not serve its home page, has no certificate, or is still closed for
// maintenance. wasClosed is the result of IsClosed before the release.
func (s *Site) CheckProxy(ctx context.Context, wasClosed bool) error {
	v, err := s.newVisit(ctx)
	if err != nil {
		return err
	}
	v.wasClosed = wasClosed
	warning, err := v.check(ctx)
	if warning != "" {
		s.warnf("%s", warning)
	}
	return err
}

func (s *Site) newVisit(ctx context.Context) (visit, error) {
	listen, err := setup.ProxyListen()
	if err != nil {
		return visit{}, err
	}
	socket, err := s.properties(ctx, "dona-proxy.socket", "Listen")
	if err != nil {
		return visit{}, err
	}
	v := visit{addresses: []string{localAddress(listen)}, scheme: "http", health: s.Health}
	v.host = cmp.Or(s.HealthHost, v.addresses[0])
	if listen == "" {
		v.addresses, v.scheme = []string{"127.0.0.1:443"}, "https"
	}
	// The user may have edited the socket unit. Its first address is the public one.
	if address, _, _ := strings.Cut(socket["Listen"], " "); localAddress(address) != "" {
		v.addresses = append([]string{localAddress(address)}, v.addresses...)
	}
	return v, nil
}

// localAddress returns where this machine reaches a listener, or "" if that has no IP address.
func localAddress(listen string) string {
	address, err := netip.ParseAddrPort(listen)
	if err != nil {
		return ""
	}
	if address.Addr().IsUnspecified() { // the socket unit accepts both families
		address = netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), address.Port())
	}
	return address.String()
}

// An outcome is the result of one request.
type outcome struct {
	status int // 0 after an error
	err    error

	isClosed bool // the application itself has returned 503, as for maintenance
}

func (o outcome) String() string {
	if o.err != nil {
		return "failed: " + o.err.Error()
	}
	return fmt.Sprint("returned status ", o.status)
}

// works includes a page that requires a login.
func (o outcome) works() bool {
	requiresLogin := o.status == http.StatusUnauthorized || o.status == http.StatusForbidden
	return o.err == nil && (o.status < http.StatusBadRequest || requiresLogin)
}

func (o outcome) isNotServed() bool {
	return o.err == nil && (o.status < http.StatusInternalServerError || o.status == http.StatusNotImplemented)
}

func (o outcome) mayBeFromProxy() bool {
	return o.err != nil || o.status >= http.StatusBadGateway && o.status <= http.StatusGatewayTimeout
}

func (o outcome) lacksCertificate() bool {
	alert, ok := errors.AsType[*net.OpError](o.err)
	return ok && alert.Op == "remote error"
}

func (v visit) isClosed(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, closedTimeout)
	defer cancel()
	return v.get(ctx, "/").isClosed
}

func (v visit) check(ctx context.Context) (warning string, err error) {
	for deadline := time.Now().Add(proxyPatience); ; {
		home := v.get(ctx, "/")
		result := fmt.Sprintf("GET %s://%s/ through the proxy %s", v.scheme, v.host, home)
		switch {
		case home.works():
			return "", nil
		case home.lacksCertificate():
			return "the proxy has no certificate for " + v.host + " yet, so visitors cannot open the site; see journalctl -u dona-proxy", nil
		case home.isNotServed():
			return result + "; that is harmless if the site has no home page", nil
		case home.mayBeFromProxy() && time.Now().Before(deadline):
		case v.health != "" && v.get(ctx, v.health).works():
			return result + ", although " + v.health + " works", nil
		case home.isClosed && v.wasClosed:
			return result + ", which the application also returned before this command; that is harmless if the site is closed for maintenance", nil
		case home.isClosed:
			return "", errors.New(result + ", which is the application's own response")
		default:
			return "", cmp.Or(ctx.Err(), errors.New(result))
		}
		if err := backoff.Sleep(ctx, time.Second); err != nil {
			return "", err
		}
	}
}

// get follows no redirect.
func (v visit) get(ctx context.Context, path string) outcome {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	target, err := url.ParseRequestURI(v.scheme + "://" + v.host + path)
	if err != nil {
		return outcome{err: err}
	}
	transport := &http.Transport{
		DialContext: v.dial, DisableKeepAlives: true,
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, // this machine need not trust a private CA, and nothing secret is sent
	}
	request := &http.Request{Method: http.MethodGet, URL: target, Header: http.Header{"User-Agent": {shipcheck.UserAgent}, "Accept": {"*/*"}}}
	response, err := transport.RoundTrip(request.WithContext(ctx))
	if err != nil {
		return outcome{err: err}
	}
	defer response.Body.Close()
	result := outcome{status: response.StatusCode}
	if result.status == http.StatusServiceUnavailable {
		body, _ := io.ReadAll(io.LimitReader(response.Body, shipcheck.MaxBody)) // the proxy's own never breaks off
		result.isClosed = !shipcheck.IsFromProxy(string(body))
	}
	return result
}

func (v visit) dial(ctx context.Context, network, _ string) (conn net.Conn, err error) {
	for _, address := range v.addresses {
		if conn, err = new(net.Dialer).DialContext(ctx, network, address); err == nil {
			break
		}
	}
	return conn, err
}
