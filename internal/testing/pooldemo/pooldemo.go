// Package pooldemo has the proxies, the website and the client with which "dona tour" and
// examples/egress show a proxy pool on loopback.
package pooldemo

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/internal/testing/proxytest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

const (
	// Target is the website that the client requests. Only this package's proxies can reach it.
	Target = "shop.example:80"
	// BatchSize is the number of requests that SendBatch sends.
	BatchSize = 12
)

// A Proxy stands in for a vendor's proxy. All traffic here comes from 127.0.0.1, so each proxy
// has its own copy of the target, which responds with the proxy's name.
type Proxy struct {
	URL string // with the login

	server *proxytest.Server
	site   *http.Server
	served atomic.Int64
}

// StartProxy starts a proxy with the scheme http or socks5.
func StartProxy(name, scheme string) (*Proxy, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	options := proxytest.Options{Username: "user", Password: "secret", Hosts: map[string]string{Target: listener.Addr().String()}}
	if scheme == "socks5" {
		options.Protocol = controlplanev1.Proxy_PROTOCOL_SOCKS5
	}
	server, err := proxytest.Listen("127.0.0.1:0", options)
	if err != nil {
		_ = listener.Close()
		return nil, err
	}
	p := &Proxy{URL: fmt.Sprintf("%s://user:secret@127.0.0.1:%d", scheme, server.Proxy().GetPort()), server: server}
	p.site = &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		p.served.Add(1)
		fmt.Fprint(w, name)
	})}
	go func() { _ = p.site.Serve(listener) }() // until Close
	return p, nil
}

// Served returns how many requests have reached the target through this proxy.
func (p *Proxy) Served() int { return int(p.served.Load()) }

// Close closes the proxy's port and its connections. It may be called again.
func (p *Proxy) Close() {
	p.server.Close()
	_ = p.site.Close()
}

// SendBatch requests the target through a gateway, and returns the name of the proxy that each
// request used. It stops at the first failure, and never retries.
func SendBatch(ctx context.Context, gateway, user string, proxies map[string]*Proxy) (used []string, err error) {
	via := &url.URL{Scheme: "http", User: url.UserPassword(user, "any"), Host: gateway}
	client := &http.Client{Transport: &http.Transport{Proxy: http.ProxyURL(via), DisableKeepAlives: true}}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+Target, nil)
	if err != nil {
		return nil, err
	}
	for range BatchSize {
		resp, err := client.Do(req)
		if err != nil {
			return used, err
		}
		body, err := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		if err != nil {
			return used, err
		}
		if resp.StatusCode != http.StatusOK || proxies[string(body)] == nil {
			return used, fmt.Errorf("unexpected response %s: %q", resp.Status, body)
		}
		used = append(used, string(body))
	}
	return used, nil
}

// IsRotation reports whether a whole batch repeats one cycle through the wanted proxies, whose
// names must be sorted.
func IsRotation(used, want []string) bool {
	cycle := used[:len(want)]
	return slices.Equal(Distinct(cycle), want) && slices.Equal(used, slices.Repeat(cycle, len(used)/len(cycle)))
}

// Distinct returns the names in order, each once.
func Distinct(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }
