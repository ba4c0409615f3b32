package egress

import (
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// While every proxy carries a download, an extraction is rejected and drains a proxy. It succeeds
// once the downloads finish, and then only its caller uses the proxy. No request fails.
func TestExtractionUnderLoad(t *testing.T) {
	systest.Long(t)
	const (
		upstream = "socks5"
		busyFor  = 3 * time.Second // longer than the interval of the gateways' usage reports
	)
	p := startPool(t)
	proxies, c := p.proxiesOf(upstream), p.newGoClient()
	c.DisableKeepAlives = true // an idle tunnel would keep its proxy in use
	traffic := p.startTraffic([]client{c, c}, []string{upstream}, 10*time.Millisecond)
	rotate := func() {
		for _, g := range p.gateways {
			p.awaitForwarded(traffic, g, 2*proxiesPerUpstream)
		}
	}

	var downloads []io.Reader
	busy := map[string]bool{}
	systest.UntilWithin(t, reactionLimit, "a download through each proxy", func() bool {
		gateway := p.gateways[len(downloads)/2%2].url(clientPassword)
		resp, err := c.open(t.Context(), gateway, request{method: http.MethodGet, scheme: "http", upstream: upstream, path: "/download"})
		systest.Must(t, err)
		t.Cleanup(func() { _ = resp.Body.Close() })
		if resp.StatusCode != http.StatusOK {
			t.Fatalf("a download returned %s", resp.Status)
		}
		downloads, busy[resp.Header.Get("Exit-Ip")] = append(downloads, resp.Body), true
		return len(busy) == len(proxies)
	})

	expectRejection := func() {
		if got := p.extract(upstream); got != nil {
			t.Fatalf("a proxy was extracted during a download: %v", got)
		}
	}
	expectRejection()
	begin := time.Now()
	systest.UntilWithin(t, reactionLimit, "a proxy to get no new requests", func() bool {
		for _, proxy := range proxies {
			proxy.site.echoes.Store(0)
		}
		rotate()
		expectRejection()
		return time.Since(begin) > busyFor && slices.ContainsFunc(proxies, func(proxy *proxy) bool { return proxy.site.echoes.Load() == 0 })
	})
	for _, proxy := range proxies {
		close(proxy.site.finishDownloads)
	}
	for _, download := range downloads {
		if body, err := io.ReadAll(download); err != nil || !strings.HasSuffix(string(body), "done") {
			t.Errorf("a download was interrupted: %q, %v", body, err)
		}
	}

	var first *controlplanev1.ExtractResponse
	systest.UntilWithin(t, reactionLimit, "the extraction", func() bool { first = p.extract(upstream); return first != nil })
	extracted, login := first.GetProxies()[0].GetProxy(), first.GetProxies()[0].GetCredential()
	i := slices.IndexFunc(proxies, func(proxy *proxy) bool { return proxy.address == address(extracted) })
	if i < 0 {
		t.Fatalf("the extracted proxy is not in the upstream: %v", extracted)
	}
	again := p.extract(upstream)
	if !again.GetReplayed() || again.GetExtractionId() != first.GetExtractionId() || again.GetProxies()[0].GetProxy().GetProxyId() != extracted.GetProxyId() {
		t.Errorf("the same key returned %v, want a replay of %v", again, first)
	}
	direct := &url.URL{Scheme: "socks5", User: url.UserPassword(login.GetUsername(), login.GetPassword()), Host: address(extracted)}
	if got := c.send(t.Context(), direct, request{method: http.MethodGet, scheme: "http", upstream: upstream, path: "/"}); got.body != proxies[i].site.exitIP {
		t.Errorf("through the extracted proxy: got %+v, want %s", got, proxies[i].site.exitIP)
	}

	rotate()
	traffic.stop()
	if n := proxies[i].site.echoes.Load(); n > 0 {
		t.Errorf("the gateways sent %d requests through the proxy after it was drained", n)
	}
	for _, r := range traffic.failures() {
		t.Error(r)
	}
	p.stop()
}

// extract requests one proxy over HTTP, always with the same key. It returns nil if none is free.
func (p *pool) extract(upstream string) *controlplanev1.ExtractResponse {
	p.t.Helper()
	req, err := http.NewRequest(http.MethodPost, "http://"+p.host.HTTP+"/v1/extractions", strings.NewReader(`{"upstream": "`+upstream+`", "count": 1}`))
	systest.Must(p.t, err)
	req.Header, req.Close = http.Header{"Content-Type": {"application/json"}, "Idempotency-Key": {"job-1"}}, true
	resp, err := (&http.Client{Timeout: systest.Patience}).Do(req)
	systest.Must(p.t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	systest.Must(p.t, err)
	if resp.StatusCode == http.StatusServiceUnavailable && resp.Header.Get("Retry-After") != "" {
		return nil
	}
	result := &controlplanev1.ExtractResponse{}
	succeeded := resp.StatusCode == http.StatusCreated || resp.StatusCode == http.StatusOK
	if !succeeded || protojson.Unmarshal(body, result) != nil || len(result.GetProxies()) != 1 {
		p.t.Fatalf("POST /v1/extractions returned %s, want one proxy: %s", resp.Status, body)
	}
	return result
}
