package main

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"sync/atomic"
	"time"
)

const crawlerAttempts = 6 // as in the guide's loop

var errPaused = errors.New("the gateway answered CONNECT with 429")

// crawler fetches pages in several ways, each of which reports whether it got the page.
type crawler struct {
	gateway *url.URL
	exits   []*url.URL
	client  *http.Client
	turns   map[string]*atomic.Int64 // by the site's host and port
}

type proxyKey struct{}

func newCrawler(gateway string, exits []*url.URL, sites []*refusingSite) *crawler {
	c := &crawler{gateway: &url.URL{Scheme: "http", Host: gateway}, exits: exits, turns: map[string]*atomic.Int64{}}
	roots := x509.NewCertPool()
	for _, s := range sites {
		c.turns[s.server.Listener.Addr().String()] = new(atomic.Int64)
		if cert := s.server.Certificate(); cert != nil {
			roots.AddCert(cert)
		}
	}
	c.client = &http.Client{Timeout: time.Minute, Transport: &http.Transport{
		DisableKeepAlives: true,
		TLSClientConfig:   &tls.Config{RootCAs: roots, ServerName: "example.com"}, // the name in httptest's certificate
		Proxy:             func(r *http.Request) (*url.URL, error) { return r.Context().Value(proxyKey{}).(*url.URL), nil },
		OnProxyConnectResponse: func(_ context.Context, _ *url.URL, _ *http.Request, r *http.Response) error {
			if r.StatusCode == http.StatusTooManyRequests {
				return errPaused
			}
			return nil
		},
	}}
	return c
}

// send returns the status 0 if there is no complete response.
func (c *crawler) send(method string, page, proxy *url.URL) (status int, retryAfter string, err error) {
	request := &http.Request{Method: method, URL: page, Header: http.Header{}}
	resp, err := c.client.Do(request.WithContext(context.WithValue(context.Background(), proxyKey{}, proxy)))
	if err != nil {
		return 0, "", err
	}
	defer func() { _ = resp.Body.Close() }()
	if _, err := io.Copy(io.Discard, resp.Body); err != nil {
		return 0, "", err
	}
	return resp.StatusCode, resp.Header.Get("Retry-After"), nil
}

// once never retries.
func (c *crawler) once(page *url.URL) bool {
	status, _, _ := c.send(http.MethodGet, page, c.gateway)
	return status == http.StatusOK
}

// politely retries only after a 429, when its Retry-After has passed.
func (c *crawler) politely(page *url.URL) bool {
	for range crawlerAttempts {
		status, retryAfter, _ := c.send(http.MethodGet, page, c.gateway)
		if status != http.StatusTooManyRequests {
			return status == http.StatusOK
		}
		seconds, _ := strconv.Atoi(retryAfter)
		time.Sleep(time.Duration(seconds) * time.Second)
	}
	return false
}

// reporting is the loop of docs/pools/gateway.md, with a 403 as the sign of a ban.
func (c *crawler) reporting(page *url.URL) bool {
	for attempt := range crawlerAttempts {
		proxy := *c.gateway
		proxy.User = url.UserPassword("crawler-session-"+rand.Text(), "unused")
		status, retryAfter, err := c.send(http.MethodGet, page, &proxy)
		report := url.Values{"url": {page.String()}}
		switch {
		case errors.Is(err, errPaused):
			time.Sleep(time.Second << attempt)
			continue
		case status == http.StatusTooManyRequests:
			report.Set("status", "429")
			report.Set("retry_after", retryAfter)
		case status != http.StatusForbidden:
			return status == http.StatusOK
		}
		_, _, _ = c.send(http.MethodPost, &url.URL{Scheme: "http", Host: "dodona.invalid", Path: "/ban", RawQuery: report.Encode()}, &proxy)
		if status == http.StatusTooManyRequests {
			time.Sleep(time.Second<<attempt - time.Second)
		}
	}
	return false
}

// rotating uses no gateway. It takes the exits in turn for each site, and retries any failure
// immediately, as often as the gateway would.
func (c *crawler) rotating(page *url.URL) bool {
	first := int(c.turns[page.Host].Add(1))
	for attempt := range 3 {
		if status, _, _ := c.send(http.MethodGet, page, c.exits[(first+attempt)%len(c.exits)]); status == http.StatusOK {
			return true
		}
	}
	return false
}
