package gateway

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/proxytest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// The process applies a snapshot's ban statuses, rotates in order across snapshots, and
// logs a session that is shared between its HTTP and SOCKS5 listeners.
func TestRotationSessionsAndAccessLog(t *testing.T) {
	systest.Long(t)
	content := snapshot(t, fail)
	content.Routings[0].BanStatuses = []uint32{429}
	for _, status := range []int{200, 200, 429} {
		origin := systest.Serve(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) })
		proxy := proxytest.Start(t, proxytest.Options{
			Protocol: controlplanev1.Proxy_PROTOCOL_SOCKS5, Hosts: map[string]string{"shop.example:80": origin},
		}).Proxy()
		proxy.AssignmentEpoch = 1
		content.Proxies = append(content.Proxies, proxy)
	}
	file := filepath.Join(t.TempDir(), "access.log")
	g := startGateway(t, startControlPlane(t, content), plaintext+"gateway: {upstreams: {allow: [loopback]}, ejection: {duration: 1h}}\n",
		"-socks-listen", "127.0.0.1:0", "-access-log", file)
	proxyUsed := func(gateway *url.URL) string {
		resp, err := fetch(gateway)
		if err != nil || resp.status != 200 {
			t.Fatalf("got %+v, %v", resp, err)
		}
		return resp.header.Get("Dodona-Proxy-Id")
	}
	var order []string
	for i := range 12 {
		if order = append(order, proxyUsed(g.url(nil))); slices.Contains(order[max(i-2, 0):i], order[i]) {
			t.Fatalf("three working proxies were used in the order %v", order)
		}
		g.refresh()
	}
	if got := g.metric("ejected_proxies"); got != "1" {
		t.Errorf("got %q, want one ban", got)
	}

	user := url.UserPassword("al-session-a\n\"b", "hunter2")
	id := proxyUsed(g.url(user))
	proxyUsed(&url.URL{Scheme: "socks5", Host: g.listener("socks"), User: user})
	var log []byte
	systest.Until(t, "all requests to be logged", func() bool {
		log, _ = os.ReadFile(file)
		return strings.Count(string(log), "\n") == 14
	})
	var session []string
	for line := range strings.Lines(string(log)) {
		var e struct {
			Session, Protocol, Method, Target, Routing, Proxy string
			Status                                            int
			ClientIP                                          string `json:"client_ip"`
			BytesUp                                           int    `json:"bytes_up"`
			BytesDown                                         int    `json:"bytes_down"`
		}
		if err := json.Unmarshal([]byte(line), &e); err != nil || strings.Contains(line, "hunter2") || e.BytesUp == 0 || e.BytesDown == 0 ||
			e.Status != 200 || e.Routing != "all" || e.Target != "shop.example:80" || !net.ParseIP(e.ClientIP).IsLoopback() {
			t.Errorf("logged %s: %v", line, err)
		}
		if e.Session == "a\n\"b" {
			session = append(session, fmt.Sprint(e.Protocol, " ", e.Method, " ", e.Proxy))
		}
	}
	if slices.Sort(session); !slices.Equal(session, []string{"http GET " + id, "socks5 CONNECT " + id}) {
		t.Errorf("the session of proxy %s was logged as %q", id, session)
	}
}
