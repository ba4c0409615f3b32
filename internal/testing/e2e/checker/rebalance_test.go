package checker

import (
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/proxytest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// startGateway returns the address of a gateway with sessions.
func (p *pool) startGateway(id string) string {
	config := p.System.Write(id+".yaml", "controlPlane: {tls: {mode: disabled}}\ngateway: {sessions: true, upstreams: {allow: [loopback]}}\n")
	listen, admin := p.System.Address(), p.System.Address()
	p.System.Start(id, nil, p.System.Program("proxy-gateway"), "-control-plane", p.GRPC, "-config", config,
		"-cluster-id", "c1", "-worker-id", id, "-listen", listen, "-admin-listen", admin)
	return listen
}

// exitOf returns the name of the proxy that carries a session's request.
func exitOf(gateway string, session int) (string, error) {
	proxy := &url.URL{Scheme: "http", User: url.UserPassword(fmt.Sprint("me-session-s", session), "x"), Host: gateway}
	client := &http.Client{Timeout: systest.Patience, Transport: &http.Transport{DisableKeepAlives: true, Proxy: http.ProxyURL(proxy)}}
	resp, err := client.Get("http://shop.test/")
	if err != nil {
		return "", err
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("status %d: %s", resp.StatusCode, body)
	}
	return string(body), err
}

func (p *pool) awaitOwned(want ...uint32) (workers []*controlplanev1.WorkerStatus) {
	p.t.Helper()
	systest.Eventually(p.t, func() error {
		list, err := p.admin.ListWorkers(p.t.Context(), &controlplanev1.ListWorkersRequest{})
		var owned []uint32
		workers = list.GetWorkers()
		for _, w := range workers {
			owned = append(owned, w.OwnedProxies-w.DrainingProxies)
		}
		if fmt.Sprint(owned) != fmt.Sprint(want) {
			return fmt.Errorf("the gateways own %v proxies, want %v: %w", owned, want, err)
		}
		return nil
	})
	return workers
}

func TestNewGatewayBreaksNoSession(t *testing.T) {
	systest.Long(t)
	p := startPool(t)
	var addresses []string
	for i := range 13 {
		site := systest.Serve(t, func(w http.ResponseWriter, _ *http.Request) { _, _ = fmt.Fprint(w, "exit ", i) })
		addresses = append(addresses, startProxies(t, 1, proxytest.Options{Hosts: map[string]string{"shop.test:80": site, "dodona-check.invalid:443": site}})...)
	}
	p.publishDocument(fmt.Sprintf(`
cluster: {id: c1}
upstreams:
  - {name: dc, protocol: http, allowAddresses: [loopback], check: {probeConfig: {allow: [loopback]}}, source: {type: static, proxies: [%s]}}
routings:
  - {name: all, upstreams: [{name: dc}], stickiness: {mode: strict}}
`, strings.Join(addresses, ", ")))
	p.await(13, "AVAILABLE")
	first := p.startGateway("gw-1")
	p.awaitOwned(13)
	exits := make([]string, 6)
	for session := range exits {
		systest.Eventually(t, func() (err error) {
			exits[session], err = exitOf(first, session)
			return err
		})
	}
	for range 2 { // the second report was certainly built after the requests
		renewed := p.awaitOwned(13)[0].SessionExpiresAt.AsTime()
		systest.Until(t, "a report", func() bool { return p.awaitOwned(13)[0].SessionExpiresAt.AsTime().After(renewed) })
	}

	p.startGateway("gw-2")
	p.awaitOwned(7, 6)
	for session, want := range exits {
		if got, err := exitOf(first, session); got != want {
			t.Errorf("session %d had %s, and now has %q: %v", session, want, got, err)
		}
	}
}
