//go:build linux

package pools

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/proxytest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

func proxyAddress(p *proxytest.Server) string {
	return net.JoinHostPort(p.Proxy().Host, fmt.Sprint(p.Proxy().Port))
}

// getOnly acts as a proxy that denies CONNECT and answers every GET with h.
func (s *sandbox) getOnly(h http.HandlerFunc) string {
	return systest.Serve(s, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodConnect {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		h(w, r)
	})
}

func loginPage(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "please log in") }

func TestPoolCheck(t *testing.T) {
	s := newSandbox(t, "tinyproxy")
	target, tiny, plain := systest.Serve(s, hello), s.tinyproxy(), s.getOnly(hello)
	socks := proxyAddress(proxytest.Start(t, proxytest.Options{Protocol: controlplanev1.Proxy_PROTOCOL_SOCKS5, Username: "u", Password: "p@ss:/ #"}))
	secure := proxytest.Start(t, proxytest.Options{Protocol: controlplanev1.Proxy_PROTOCOL_HTTPS})
	s.Write("ca.pem", string(secure.Certificate()))
	s.Write("login", "u:p@ss:/ #")
	s.Write("list", strings.Join([]string{tiny + "socks5://" + socks, plain, proxyAddress(secure), "http://" + s.getOnly(loginPage), s.Address(), "nonsense"}, "\n"))
	check := fmt.Sprintf("dona pool check --allow-private --proxy-timeout 1m --proxy-ca ca.pem --check-url http://%s/ --check-body hello", target)
	want := []string{"http://" + plain, "http://user:hunter2@" + strings.TrimSuffix(tiny, ":user:hunter2\n"), "https://" + proxyAddress(secure)}
	expect := func(script string, want ...string) {
		t.Helper()
		if got := strings.Fields(s.Sh("%s 2>progress", script)); !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
			t.Errorf("%s printed %q, want %q\n%s", script, got, want, s.Read("progress"))
		}
	}
	expect(check+" list", want...)
	for _, text := range []string{"6 accepted, 1 rejected", "layout: ", "1 failed (proxy auth)", "--proxy-auth", "1 failed (refused)", "lacks the expected text", "3 of 6 proxies passed"} {
		if progress := s.Read("progress"); !strings.Contains(progress, text) || strings.Contains(progress, "hunter2") {
			t.Errorf("the progress has a password or lacks %q:\n%s", text, progress)
		}
	}
	expect(check+" list 2>/dev/null | "+check+" - --concurrency 1", want...)
	expect(check+" <(echo "+socks+") --proxy-auth @login", "socks5://"+socks)
	escaped := "socks5://u:p%40ss%3A%2F%20%23@" + socks
	expect("echo '"+escaped+"' | "+check+" -", escaped)

	var result struct {
		Listed  int
		Proxies []struct {
			Protocol string
			Latency  *int `json:"latency_ms"`
		}
	}
	s.Must(json.Unmarshal([]byte(s.Sh("echo %s | %s - --proxy-auth @login --json 2>/dev/null", socks, check)), &result))
	if result.Listed != 1 || len(result.Proxies) != 1 || result.Proxies[0].Protocol != "socks5" || result.Proxies[0].Latency == nil {
		t.Errorf("JSON: %+v", result)
	}

	// A proxy that accepts every handshake and carries nothing does not pass.
	s.Write("useless", systest.Serve(s, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) }))
	s.MustPrint(1, "0 of 1 proxies passed", check+" useless")

	// An interrupt keeps what was found.
	s.Write("hanging", plain+"\n"+systest.Serve(s, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
	p := s.Background("check", "%s hanging --json", check)
	p.WaitForOutput("checked 1 of 2, 1 working")
	p.SignalGroup(syscall.SIGINT)
	p.ExpectExit(130)
	p.WaitForOutput(`"url":"http://` + plain)
}

func TestPoolServeAdmitsByURL(t *testing.T) {
	s := newSandbox(t)
	var down, turned atomic.Bool
	var leaked atomic.Int32
	site := func(w http.ResponseWriter, r *http.Request) {
		if down.Load() && r.URL.Path == "/check" {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		hello(w, r)
	}
	impostor := systest.Serve(s, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && r.URL.Path != "/check" {
			leaked.Add(1)
		} else if r.Method == http.MethodGet {
			loginPage(w, r)
		}
	})
	fickle := systest.Serve(s, func(w http.ResponseWriter, r *http.Request) {
		if turned.Load() {
			loginPage(w, r)
		} else {
			site(w, r)
		}
	})
	target := systest.Serve(s, hello)
	s.Write("list", "http://"+strings.Join([]string{s.getOnly(site), s.getOnly(site), s.getOnly(site), impostor, fickle}, "\nhttp://"))
	p, _, listen, _ := s.servePool(target, "list --check-interval 1s --check-body hello --check-url http://"+target+"/check")
	c := s.poolClient("http://"+listen, target)
	c.expectRotation(4)
	p.WaitForOutput("is UNHEALTHY: failure (target status), status 200: the response body lacks")

	turned.Store(true)
	p.WaitForOutput("is excluded from routing all: failure (target status)")
	p.WaitForOutput("3 available, 1 failing, 0 being checked, 1 excluded by --check-url")
	s.UntilPrinted("excluded from routing all", "dona pool proxies")
	s.UntilPrinted("1 excluded from all", "dona pool availability")
	c.expectRotation(3)

	down.Store(true)
	p.WaitForOutput("the URL fails through every proxy")
	s.UntilPrinted("list: target checks: the URL fails through every proxy", "dona pool availability")
	c.expectRotation(3)
	if leaked.Load() > 0 {
		t.Error("a proxy that never passed the URL check was used")
	}
}

func TestPoolServeOptions(t *testing.T) {
	s := newSandbox(t)
	target := systest.Serve(s, hello)
	var list, ca string
	var addresses []string
	for range 3 {
		p := proxytest.Start(t, proxytest.Options{Protocol: controlplanev1.Proxy_PROTOCOL_HTTPS})
		addresses = append(addresses, proxyAddress(p))
		list, ca = list+"https://"+proxyAddress(p)+"\n", ca+string(p.Certificate())
	}
	s.Write("list", list)
	s.Write("ca.pem", ca)
	_, _, listen, _ := s.servePool(target, "list --proxy-ca ca.pem --retries 0 --strategy peak-ewma --strategy-config '{choices: 3}' --rotate-every 1h")
	s.UntilPrinted(`"owned_proxies":3`, "dona pool workers --json")
	s.poolClient("http://"+listen, target).expectRotation(1)

	s.MustPrint(0, "is disabled", "dona pool disable https://"+addresses[0])
	s.MustPrint(0, addresses[0], "dona pool proxies --state disabled")
	s.MustPrint(1, "not found", "dona pool disable socks5://"+addresses[1])
	s.MustPrint(0, "extraction ", "dona pool extract --upstream list --timeout 5m")
	s.MustPrint(0, "is enabled", "dona pool enable "+addresses[0])
}

func TestProductionScriptRunsOnce(t *testing.T) {
	s := newSandbox(t)
	s.Write("list", "127.0.0.1:1")
	s.Write("pool.yaml", "edited")
	s.Sh("dona pool serve list --print-config >setup.sh; dona-host init host")
	s.MustPrint(1, "already set up", "sh setup.sh")
	if s.Read("pool.yaml") != "edited" {
		t.Error("a second run replaced the configuration")
	}
}
