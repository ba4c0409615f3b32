package dona_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/internal/client/cache"
	"github.com/dodona-project/dodona/internal/routing/bucket"
	"github.com/dodona-project/dodona/internal/testing/donatest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

func TestFailoverBetweenVariants(t *testing.T) {
	const refused, served = "failed unreachable 0s", "ok 200 0s"
	type snapshot = donav1.ConfigSnapshot
	only := func(region string) func(*snapshot) {
		return func(s *snapshot) { s.Residency = &donav1.ResidencyPolicy{AllowedRegions: []string{region}} }
	}
	for name, c := range map[string]struct {
		change               func(*snapshot)
		path, canary, stable string
	}{
		"standby":           {canary: refused, stable: served},
		"last attempt":      {change: func(s *snapshot) { s.Endpoints = donatest.Canary(5).Endpoints }, canary: refused + ", " + refused, stable: served},
		"no standby":        {change: func(s *snapshot) { s.Weights[1].Standby = false }, canary: refused},
		"quarantine":        {change: func(s *snapshot) { s.QuarantinedVariants = []string{"v1"} }, canary: refused},
		"residency":         {change: only("eu"), canary: refused},
		"standby in region": {change: only("us"), stable: served},
		"already sent":      {change: func(s *snapshot) { s.Endpoints[1].Address = "stable:80" }, path: "crash", canary: refused},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := donatest.Canary(1)
				if c.change != nil {
					c.change(s)
				}
				n := donatest.NewNetwork(t, s)
				body, w := io.Pipe()
				go func() { _, _ = io.WriteString(w, "order"); _ = w.Close() }() // leaks unless the body is read or closed
				err := fetchAll(t.Context(), scriptedClient(t, n, dona.TransportConfig{}, "stable:80"), "POST", c.path, body)
				if (err == nil) != (c.stable != "") {
					t.Errorf("error: %v", err)
				}
				n.Expect("v2", c.canary)
				n.Expect("v1", c.stable)
			})
		})
	}
}

func TestHTTPSNames(t *testing.T) {
	for name, want := range map[string]string{"checkout": "v2", "127.0.0.2": "v2", "other": "v1"} {
		synctest.Test(t, func(t *testing.T) {
			s := donatest.Canary(1)
			s.Endpoints[1].Address = "127.0.0.2:443"
			n := donatest.NewNetwork(t, s)
			roots := x509.NewCertPool()
			for i, name := range []string{"checkout", name} {
				template := &x509.Certificate{NotAfter: time.Now().Add(time.Hour), DNSNames: []string{name}}
				if ip := net.ParseIP(name); ip != nil {
					template.DNSNames, template.IPAddresses = nil, []net.IP{ip}
				}
				public, key, _ := ed25519.GenerateKey(rand.Reader)
				der, _ := x509.CreateCertificate(rand.Reader, template, template, public, key)
				cert, err := x509.ParseCertificate(der)
				if err != nil {
					t.Fatal(err)
				}
				roots.AddCert(cert)
				server := &http.Server{ErrorLog: log.New(io.Discard, "", 0), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					body, _ := io.ReadAll(r.Body)
					fmt.Fprintf(w, "%s %s %s", s.Endpoints[i].Variant, r.Proto, body)
				}), TLSConfig: &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}}
				go server.ServeTLS(n.Listen(s.Endpoints[i].Address), "", "")
				defer server.Close()
			}
			base := n.Transport()
			base.TLSClientConfig, base.ForceAttemptHTTP2 = &tls.Config{RootCAs: roots}, true
			client := &http.Client{Transport: n.Client.Transport(dona.TransportConfig{Base: base})}
			for range 2 {
				resp, err := client.Post("https://checkout/", "text/plain", io.MultiReader(strings.NewReader("order")))
				if err != nil {
					t.Fatalf("certificate for %s: %v", name, err)
				}
				if got, _ := io.ReadAll(resp.Body); string(got) != want+" HTTP/2.0 order" {
					t.Errorf("certificate for %s: got %q", name, got)
				}
				_ = resp.Body.Close()
			}
		})
	}
}

func TestOutlierEjection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		svc := donatest.NewNetwork(t, donatest.Canary(4)).Client.Service("checkout")
		run := func(failing string) map[string]int {
			calls := map[string]int{}
			for range 100 {
				pick, err := svc.Pick(t.Context(), dona.Request{})
				if err != nil || pick.Endpoint.Variant != "v2" {
					t.Fatalf("picked %v, %v", pick.Endpoint, err)
				}
				calls[pick.Endpoint.ID]++
				pick.Done(dona.Outcome{Success: !strings.HasPrefix(pick.Endpoint.ID, failing)})
			}
			return calls
		}
		for i, want := range []int{5, 5, 0, 5, 0, 0, 0, 5} { // ejected for 10, 20 and 40 s
			if got := run("canary-0")["canary-0"]; got != want {
				t.Errorf("after %d s: %d calls, want %d", 11*i, got, want)
			}
			time.Sleep(11 * time.Second)
		}
		run("canary")
		if got := run("canary"); len(got) != 2 {
			t.Errorf("half of a failing variant must stay in use: %v", got)
		}
	})
	if _, err := dona.Dial(t.Context(), closedPort, dona.WithOutlierEjection(dona.OutlierConfig{MaxPercent: 101})); err == nil || !strings.Contains(err.Error(), "MaxPercent") {
		t.Errorf("invalid configuration: %v", err)
	}
}

func TestFieldsOutsideTheChecksum(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		s := checkout(0)
		s.Flags[0].RolloutPercent = 0
		n := donatest.NewNetwork(t, s, dona.WithCacheDir(dir))
		svc := n.Client.Service("checkout")
		s.Weights[0].BasisPoints, s.Weights[1].BasisPoints, s.Weights[0].Salt, s.Flags[0].RolloutFraction = 50, 9950, "r1", 25
		n.Publish(s)
		for i := range 10_000 {
			unit := fmt.Sprint("user-", i)
			want := bucket.Bucket(unit, "use-v2") < 25 || bucket.Bucket(unit, "@weights/checkout/r1") < 50
			if pick, err := svc.Pick(t.Context(), dona.Request{Unit: unit}); err != nil || (pick.Endpoint.Variant == "v2") != want {
				t.Fatalf("%s: %v, %v", unit, pick.Endpoint, err)
			}
		}
		time.Sleep(2 * time.Second)
		if kept, err := (&cache.Dir{Path: dir}).Load("checkout"); err != nil || kept.Snapshot.Config().Weights[0].Salt != "r1" {
			t.Errorf("cached: %v, %v", kept, err)
		}
		s.Flags[0].RolloutFraction = 100
		n.Publish(s)
		if e, _ := svc.Flag(t.Context(), "use-v2", dona.Request{}); !e.Broken {
			t.Errorf("fraction out of range: %+v", e)
		}
		s.Weights[0].BasisPoints = 5000
		n.Publish(s)
		if status := svc.Status(); status.Version != 3 || status.Problem == nil {
			t.Errorf("basis points out of range: %+v", status)
		}
	})
}

func TestMoreServicesThanStreamsPerConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := donatest.NewNetwork(t, donatest.Canary(1))
		for i := range 300 {
			ready(t, n.Client.Service(fmt.Sprint("service-", i)))
		}
		pick, _ := n.Client.Service("service-299").Pick(t.Context(), dona.Request{})
		pick.Abandon(time.Second)
		n.Expect("v2", "abandoned 1s")
	})
}
