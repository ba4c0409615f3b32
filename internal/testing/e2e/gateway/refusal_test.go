//go:build linux

package gateway

import (
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// A site starts to refuse nine of twelve real proxies, each of which has its own exit address.
func TestSiteRefusesMostExits(t *testing.T) {
	systest.Long(t)
	tinyproxy, s := systest.Tool(t, "tinyproxy"), systest.New(t, systest.Programs(t))
	var list strings.Builder
	for i := range 12 {
		address := s.Address()
		_, port, _ := net.SplitHostPort(address)
		config := s.Write(port+".conf", fmt.Sprintf("Listen 127.0.0.1\nPort %s\nBind 127.0.1.%d\nLogLevel Error\n", port, i+1))
		s.Start("tinyproxy"+port, nil, tinyproxy, "-d", "-c", config)
		systest.Until(t, "tinyproxy", func() bool { status, _ := systest.Get("http://" + address); return status != 0 })
		list.WriteString(address + "\n")
	}
	var refusing atomic.Bool
	refuses := func(remote string) bool {
		exit, _, _ := net.SplitHostPort(remote)
		return refusing.Load() && len(exit) == len("127.0.1.9")
	}
	handler := func(w http.ResponseWriter, r *http.Request) {
		if refuses(r.RemoteAddr) && !strings.HasPrefix(r.Host, "localhost") || r.URL.Path == "/broken" {
			w.WriteHeader(http.StatusForbidden)
		}
		_, _ = io.WriteString(w, "hello")
	}
	plain, secure := systest.Serve(t, handler), httptest.NewUnstartedServer(http.HandlerFunc(handler))
	secure.Config.ErrorLog = log.New(io.Discard, "", 0)
	secure.TLS = &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if refuses(hello.Conn.RemoteAddr().String()) {
			_ = hello.Conn.Close()
		}
		return nil, nil
	}}
	secure.StartTLS()
	t.Cleanup(secure.Close)

	for _, protocol := range []string{"HTTP", "CONNECT", "SOCKS5"} {
		refusing.Store(false)
		listen, socks, admin := s.Address(), s.Address(), s.Address()
		serve := s.Start("serve-"+protocol, []string{"TMPDIR=" + t.TempDir()}, s.Program("dona"), "pool", "serve", s.Write("list.txt", list.String()),
			"--allow-private", "--check-target", plain, "--listen", listen, "--socks-listen", socks, "--admin-listen", admin,
			"--ban-status", "403", "--ban-duration", "10m", "--proxy-timeout", "2m")
		serve.WaitForOutput("ready: ")
		systest.Until(t, "all proxies", func() bool { return systest.Metric(admin, "proxy_gateway_proxies") == "12" })
		gateway, site := &url.URL{Scheme: "http", Host: listen}, secure.URL
		switch protocol {
		case "HTTP":
			site = "http://" + plain
		case "SOCKS5":
			gateway = &url.URL{Scheme: "socks5", Host: socks}
		}
		client := &http.Client{Transport: &http.Transport{
			Proxy: http.ProxyURL(gateway), DisableKeepAlives: true, TLSClientConfig: secure.Client().Transport.(*http.Transport).TLSClientConfig,
		}}
		// send counts the responses by proxy, and the failures under "failed".
		send := func(n int, address string) map[string]int {
			counts := map[string]int{}
			for range n {
				resp, err := client.Get(address)
				if err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK {
					counts[resp.Header.Get("Dodona-Proxy-Id")]++
				} else {
					counts["failed"]++
				}
			}
			return counts
		}
		for range 12 {
			send(1, site+"/broken")
			send(2, site)
		}
		if got := systest.Metric(admin, "proxy_gateway_ejections_total"); got != "0" {
			t.Errorf("%s: a broken page caused %s ejections", protocol, got)
		}
		refusing.Store(true)
		if got := send(80, site); got["failed"] > 3 {
			t.Errorf("%s: responses %v", protocol, got)
		}
		if protocol == "HTTP" {
			serve.WaitForOutput("site=127.0.0.1 address=" + list.String()[:strings.Index(list.String(), "\n")])
			if got := send(24, strings.Replace(site, "127.0.0.1", "localhost", 1)); len(got) != 12 {
				t.Errorf("another site got %v", got)
			}
		}
		serve.Stop(systest.Patience)
	}
}
