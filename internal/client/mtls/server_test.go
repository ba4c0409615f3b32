package mtls_test

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/dodona-project/dodona/internal/testing/donatest"
	"github.com/dodona-project/dodona/internal/testing/svidtest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

func TestServerAdmitsOnlyItsConsumers(t *testing.T) {
	forEachProtocol(t, func(w *world) {
		w.share("orders")
		w.serve(dona.ServerConfig{})
		w.caller("orders", dona.WithMTLS()).expect("caller=orders ")
		w.handled.Store(0)
		w.caller("ads", dona.WithMTLS()).expect(w.forbidden() + "pay is not shared with ads")
		w.caller("orders").expect(w.forbidden() + "pay requires mTLS")
		for _, path := range []string{"/controller/orders", "/svc/orders/x", "/ns/shop/svc/orders"} {
			w.callerWith(w.ca.Source(path), dona.WithMTLS()).expect(w.forbidden() + "pay admits only SPIFFE IDs with the path /svc/<service>")
		}
		if n := w.handled.Load(); n != 0 {
			w.Errorf("%d rejected calls have reached the handler", n)
		}
	})
}

func TestUntrustedCertificatesFailTheHandshake(t *testing.T) {
	forEachProtocol(t, func(w *world) {
		address := w.serve(dona.ServerConfig{AllowPlaintext: true})
		expired := func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Second) }
		for name, source := range map[string]svidtest.Source{
			"self-signed":          w.ca.Self("/svc/orders"),
			"another CA":           svidtest.NewCA(w, domain).Source("/svc/orders"),
			"another trust domain": svidtest.NewCA(w, "example.com").Source("/svc/orders"),
			"expired":              w.ca.Source("/svc/orders", expired),
		} {
			config := tlsconfig.MTLSClientConfig(source, w.ca.Bundle(), tlsconfig.AuthorizeAny())
			config.NextProtos = []string{"h2"}
			conn, err := tls.Dial("tcp", address, config)
			w.must(err)
			if _, err = conn.Read(make([]byte, 1)); err == nil { // an HTTP/2 server speaks first
				w.Fatalf("%s: the server has accepted the certificate", name)
			}
			w.expect(err.Error(), "bad certificate")
			_ = conn.Close()
		}
	})
}

func TestLostAccessEndsOpenStreams(t *testing.T) {
	for name, withdraw := range map[string]func(*world){
		"excluded": func(w *world) { w.share("front") },
		"revoked":  func(w *world) { w.revoke("orders", 0) },
	} {
		t.Run(name, func(t *testing.T) {
			forEachProtocol(t, func(w *world) {
				w.serve(dona.ServerConfig{})
				orders, front := w.caller("orders", dona.WithMTLS()), w.caller("front", dona.WithMTLS())
				orders.await("caller=orders ")
				_, waitForOrders, err := orders.open(w.Context(), http.MethodGet, "/test.Service/Stream")
				w.must(err)
				_, waitForFront, err := front.open(w.Context(), http.MethodGet, "/test.Service/Stream")
				w.must(err)
				frontEnded := make(chan error, 1)
				go func() { frontEnded <- waitForFront() }()

				withdraw(w)
				if waitForOrders() == nil {
					w.Error("the stream has ended without an error")
				}
				w.handled.Store(0)
				for range 3 {
					orders.call()
				}
				if n := w.handled.Load(); n != 0 {
					w.Errorf("%d later calls have reached the handler", n)
				}
				front.expect("caller=front ")
				if len(frontEnded) > 0 {
					w.Errorf("another caller's stream has ended: %v", <-frontEnded)
				}
			})
		})
	}
}

func TestReinstatedCallerNeedsANewCertificate(t *testing.T) {
	forEachProtocol(t, func(w *world) {
		reinstated := time.Now()
		w.revoke("orders", reinstated.Unix())
		w.serve(dona.ServerConfig{})
		source := w.renewable("/svc/orders")
		orders := w.callerWith(source, dona.WithMTLS())
		result := orders.call()
		if w.handled.Load() != 0 {
			w.Fatalf("with the old certificate: %s", result)
		}
		source.current.Store(w.ca.Issue("/svc/orders", func(c *x509.Certificate) { c.NotBefore = reinstated }))
		orders.await("caller=orders ")
	})
}

func TestHealthChecksNeedNoIdentity(t *testing.T) {
	forEachProtocol(t, func(w *world) {
		w.share("orders")
		w.serve(dona.ServerConfig{HealthPaths: []string{"/test.Service/Ready"}})
		probe := w.caller("probe")
		w.expect(probe.request("", http.MethodGet, "/test.Service/Ready"), "caller= ")
		w.expect(probe.request("", http.MethodGet, "/test.Service/Readyz"), w.forbidden())
		if w.protocol == grpcProtocol {
			_, err := grpc_health_v1.NewHealthClient(probe.grpc).Check(w.Context(), &grpc_health_v1.HealthCheckRequest{})
			w.must(err)
			return
		}
		w.expect(probe.request("", http.MethodGet, "/test.Service/Ready?full=1"), "caller= ")
		w.expect(probe.request("", http.MethodPost, "/test.Service/Ready"), w.forbidden())
		w.expect(probe.request("", http.MethodGet, "/test.Service%2FReady"), w.forbidden())
		w.expect(probe.request("", http.MethodGet, "/test.Service/Ready/../Call"), w.forbidden())
	})
}

func TestSilentConnectionsDelayNoCaller(t *testing.T) {
	forEachProtocol(t, func(w *world) {
		address := w.serve(dona.ServerConfig{})
		var silent []net.Conn
		for _, start := range []string{"", "\x16\x03"} {
			conn, err := net.Dial("tcp", address)
			w.must(err)
			defer conn.Close()
			_, err = conn.Write([]byte(start))
			w.must(err)
			silent = append(silent, conn)
		}
		w.caller("orders", dona.WithMTLS()).await("caller=orders ")
		w.must(silent[1].SetReadDeadline(time.Now().Add(10 * time.Millisecond)))
		if _, err := silent[1].Read(make([]byte, 1)); !os.IsTimeout(err) {
			w.Errorf("the call was served only after the silent connection had ended: %v", err)
		}
	})
}

func TestServerWithoutAListAdmitsNobody(t *testing.T) {
	forEachProtocol(t, func(w *world) {
		w.publish(nil)
		w.start("pay", &dona.ServerConfig{HealthPaths: []string{"/healthz"}})
		orders := w.caller("orders", dona.WithMTLS())
		orders.await(w.unavailable() + "pay has not received its list of callers from a host, so it admits none: host " + w.address + ": rpc error: code = Unavailable desc = no list yet")
		if n := w.handled.Load(); n != 0 {
			w.Errorf("%d calls have reached the handler", n)
		}
		w.expect(w.caller("probe").request("", http.MethodGet, "/healthz"), w.unavailable()+"pay has not received")
		w.start("pay", &dona.ServerConfig{AllowPlaintext: true, HealthPaths: []string{"/test.Service/Ready"}})
		w.expect(w.caller("probe").request("", http.MethodGet, "/test.Service/Ready"), "caller= ")
		w.share("orders")
		orders.await("caller=orders ")
	})
}

func TestLastListAppliesDuringAnOutage(t *testing.T) {
	forEachProtocol(t, func(w *world) {
		cache := dona.WithCacheDir(w.TempDir())
		w.share("orders")
		w.serve(dona.ServerConfig{}, cache)
		orders, ads := w.caller("orders", dona.WithMTLS()), w.caller("ads", dona.WithMTLS())
		orders.await("caller=orders ")
		w.host.Stop()
		orders.expect("caller=orders ")
		ads.expect("not shared with ads")
	})
}

func TestRestartUsesTheCachedList(t *testing.T) {
	forEachProtocol(t, func(w *world) {
		dir := w.TempDir()
		file := filepath.Join(dir, "callers.pay")
		w.share("orders")
		w.serve(dona.ServerConfig{}, dona.WithCacheDir(dir))
		donatest.Until(w, "the list is cached", func() bool { _, err := os.Stat(file); return err == nil })

		w.publish(&donav1.CallerList{Service: "pay", Consumers: []string{"*"}, Stale: true}) // may be older than the file
		w.serve(dona.ServerConfig{}, dona.WithCacheDir(dir))
		w.caller("orders", dona.WithMTLS()).expect("caller=orders ")
		w.caller("ads", dona.WithMTLS()).expect("not shared with ads")

		w.publish(nil)
		content, err := os.ReadFile(file)
		w.must(err)
		w.must(os.WriteFile(file, content[:len(content)-1], 0o600))
		w.start("pay", &dona.ServerConfig{}, dona.WithCacheDir(dir))
		w.caller("orders", dona.WithMTLS()).expect("has not received its list of callers")
	})
}

func TestUnitIsTakenOnlyFromTrustedCallers(t *testing.T) {
	forEachProtocol(t, func(w *world) {
		w.serve(dona.ServerConfig{AllowPlaintext: true, UnitFrom: []string{"orders"}})
		forwarding := []dona.Option{dona.WithMTLS(), dona.WithUnitForwarding()}
		expect := func(c *caller, unit, want string) {
			w.Helper()
			if got := c.request(unit, http.MethodPost, "/test.Service/Call"); got != want {
				w.Errorf("got %q, want %q", got, want)
			}
		}
		expect(w.caller("orders", forwarding...), " Zoë 100%\n", "caller=orders unit= Zoë 100%\n header=")
		expect(w.caller("orders", dona.WithMTLS()), "ann", "caller=orders unit= header=")
		expect(w.caller("ads", forwarding...), "ann", "caller=ads unit= header=")
		expect(w.caller("orders", dona.WithUnitForwarding()), "ann", "caller= unit= header=")

		copying := w.caller("orders", forwarding...)
		copying.header = "forged"
		expect(copying, "ann", "caller=orders unit=ann header=")
		expect(copying, "", "caller=orders unit= header=")
	})
}
