//go:build linux

package proxy_test

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// daemon starts a server and waits until it listens on address.
func daemon(t *testing.T, cmd *exec.Cmd, address string) (stop func()) {
	t.Helper()
	var output strings.Builder
	cmd.Stdout, cmd.Stderr = &output, &output
	systest.Must(t, cmd.Start())
	stop = sync.OnceFunc(func() {
		_, _ = cmd.Process.Kill(), cmd.Wait()
		if t.Failed() {
			t.Logf("%s: %.3000s", cmd.Path, &output)
		}
	})
	t.Cleanup(stop)
	systest.Eventually(t, func() error {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	return stop
}

func tempFile(t *testing.T, name, text string) string {
	path := filepath.Join(t.TempDir(), name)
	systest.Must(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// loopbackCertificate returns the files of a certificate for 127.0.0.1, and a client that trusts it.
func loopbackCertificate(t *testing.T) (cert, key string, trusting *http.Client) {
	server := httptest.NewTLSServer(nil)
	defer server.Close()
	der, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
	systest.Must(t, err)
	return tempFile(t, "cert.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))),
		tempFile(t, "key.pem", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))), server.Client()
}

func port(address string) string { return address[strings.LastIndex(address, ":")+1:] }

// acmeSite is a cluster with Pebble as its CA. Every name resolves to 127.0.0.1.
type acmeSite struct {
	*cluster
	https, http string // where the CA validates
	flags       []string
	roots       *x509.CertPool
	stopCA      func()
}

func startACMESite(t *testing.T, lifetime time.Duration) *acmeSite {
	pebble, resolver := systest.Tool(t, "pebble"), systest.Tool(t, "pebble-challtestsrv")
	s := &acmeSite{cluster: startCluster(t, nil), https: freeAddress(t), http: freeAddress(t), roots: x509.NewCertPool()}
	s.register("web", "v1", backend(t, nil, respond("ok")))
	dns, directory, management := freeAddress(t), freeAddress(t), freeAddress(t)
	daemon(t, exec.Command(resolver, "-dns01", dns, "-management", freeAddress(t), "-defaultIPv6=", "-http01=", "-https01=", "-tlsalpn01="), dns)
	cert, key, trusting := loopbackCertificate(t)
	cmd := exec.Command(pebble, "-dnsserver", dns, "-config", tempFile(t, "pebble.json", fmt.Sprintf(`{"pebble": {
		"listenAddress": %q, "managementListenAddress": %q, "certificate": %q, "privateKey": %q,
		"tlsPort": %s, "httpPort": %s, "certificateValidityPeriod": %.0f}}`,
		directory, management, cert, key, port(s.https), port(s.http), lifetime.Seconds())))
	cmd.Env = []string{"PEBBLE_VA_NOSLEEP=1", "PEBBLE_AUTHZREUSE=0"}
	s.stopCA = daemon(t, cmd, directory)
	systest.Until(t, "the CA's root", func() bool {
		root := summary(trusting.Get("https://" + management + "/roots/0")) //nolint:bodyclose // summary closes it
		return s.roots.AppendCertsFromPEM([]byte(strings.TrimPrefix(root, "200 ")))
	})
	s.env = []string{"SSL_CERT_FILE=" + cert}
	s.flags = []string{"--service", "web", "--domain", "Shop.test", "--acme-dir", t.TempDir(), "--acme-url", "https://" + directory + "/dir"}
	return s
}

// visit makes a request on a new connection, and returns the verified certificate.
func (s *acmeSite) visit(p *process, name string) (*x509.Certificate, error) {
	conn, err := tls.Dial("tcp", p.Listen, &tls.Config{ServerName: name, RootCAs: s.roots})
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	fmt.Fprintf(conn, "GET / HTTP/1.1\r\nHost: %s\r\n\r\n", name)
	if got := receive(conn); got != "200 ok" {
		return nil, fmt.Errorf("got %s", got)
	}
	return conn.ConnectionState().PeerCertificates[0], nil
}

func (p *process) awaitLog(text string) {
	p.t.Helper()
	systest.Until(p.t, text, func() bool { return strings.Contains(readFile(p.stderr), text) })
}

func (p *process) awaitExpiry(unix int64) {
	p.t.Helper()
	p.awaitMetric(fmt.Sprintf(`certificate_expiry_timestamp_seconds{domain="shop.test"} %g`, float64(unix)))
}

func (p *process) redirected(host, target string) string {
	req, err := http.NewRequest(http.MethodPost, "http://"+p.Redirect+target, nil)
	systest.Must(p.t, err)
	req.Host = host
	resp, err := client.Transport.RoundTrip(req)
	systest.Must(p.t, err)
	defer resp.Body.Close()
	return fmt.Sprint(resp.StatusCode, " ", resp.Header.Get("Location"))
}

func TestAutomaticHTTPS(t *testing.T) {
	long(t)
	s := startACMESite(t, 90*24*time.Hour)

	// The CA reaches neither listener, as when the name points to another machine.
	wrong := s.proxy(s.flags...)
	wrong.awaitLog("check that the DNS records of shop.test point to this machine")
	wrong.awaitLog(port(s.https)) // from the CA's explanation
	wrong.awaitExpiry(0)

	// The CA reaches only the redirect listener.
	flags := append([]string{"--redirect-listen", s.http, "--takeover-socket", socketPath(t)}, s.flags...)
	p := s.proxy(flags...)
	p.awaitLog("certificate ready")
	first, err := s.visit(p, "shop.test")
	systest.Must(t, err)
	p.awaitExpiry(first.NotAfter.Unix())
	_, err = s.visit(p, "other.test")
	equal(t, "another name is rejected", err != nil, true)
	p.awaitLog("is not listed in --domain")
	equal(t, "redirect", p.redirected("shop.test", "//a%2Fb?c=d;e"), "308 https://shop.test//a%2Fb?c=d;e")
	equal(t, "redirect with a port", p.redirected("shop.test:8080", "/"), "308 https://shop.test:"+port(p.Listen)+"/")
	equal(t, "redirect of another name", p.redirected("other.test", "/"), "404 ")

	// A takeover during an outage of the CA keeps both listeners and the certificate.
	s.stopCA()
	l := &load{t: t}
	defer l.work.Wait()
	defer l.stop.Store(true)
	l.start(p.Redirect, "POST / HTTP/1.1\r\nHost: shop.test\r\n\r\n", "308 ", true)
	next := s.launch(flags...)
	p.wait()
	l.progress()
	cached, err := s.visit(next, "shop.test")
	systest.Must(t, err)
	equal(t, "the cached certificate is served", cached.Equal(first), true)
}

// Certificates expire in real time here, so a stalled machine would fail the test.
func TestCertificateRenewalUnderTraffic(t *testing.T) {
	if os.Getenv("DONA_TEST_SITES") == "" {
		t.Skip("long test: run make test-sites")
	}
	s := startACMESite(t, 45*time.Second)
	p := s.proxy(append(s.flags, "--listen", s.https)...)
	p.awaitLog("certificate ready")
	first, err := s.visit(p, "shop.test")
	systest.Must(t, err)
	current, requests := first, 0
	visit := func() {
		<-time.After(10 * time.Millisecond) // limits the load
		current, err = s.visit(p, "shop.test")
		systest.Must(t, err)
		requests++
	}
	for current.Equal(first) {
		visit()
	}
	p.awaitExpiry(current.NotAfter.Unix())
	s.stopCA()
	for !strings.Contains(readFile(p.stderr), "cannot reach the ACME CA") || time.Until(current.NotAfter) > 10*time.Second {
		visit()
	}
	t.Logf("%d requests succeeded across a renewal and a failed renewal", requests)
}

func TestSocketActivationWithRedirect(t *testing.T) {
	activate := systest.Tool(t, "systemd-socket-activate")
	c := startCluster(t, nil)
	c.register("web", "v1", backend(t, nil, respond("ok")))
	cert, key, trusting := loopbackCertificate(t)
	notify, err := net.ListenPacket("unixgram", socketPath(t))
	systest.Must(t, err)
	defer notify.Close()
	p := &process{t: t, Listen: freeAddress(t), Redirect: freeAddress(t)}
	daemon(t, exec.Command(activate, "-l", p.Redirect, "-l", p.Listen, "-E", asDona+"=1", "-E", "NOTIFY_SOCKET="+notify.LocalAddr().String(),
		os.Args[0], "proxy", "--host", c.GRPC, "--service", "web", "--tls-cert", cert, "--tls-key", key, "--redirect-listen", p.Redirect), p.Listen)
	systest.Must(t, notify.SetDeadline(time.Now().Add(systest.Patience)))
	message := make([]byte, 64)
	n, _, err := notify.ReadFrom(message)
	systest.Must(t, err)
	equal(t, "notification", string(message[:n]), "READY=1")
	systest.Until(t, "the redirected request", func() bool {
		return summary(trusting.Get("http://"+p.Redirect)) == "200 ok" //nolint:bodyclose // summary closes it
	})
}

func TestInvalidHTTPSFlags(t *testing.T) {
	c := startCluster(t, nil)
	local := "--acme-url=https://" + freeAddress(t)
	for _, test := range [][]string{
		{"must be a DNS name", "--domain="},
		{"must be a DNS name", "--domain=*.shop.test"},
		{"must be a DNS name", "--domain=https://shop.test"},
		{"must be a DNS name", "--domain=127.0.0.1"},
		{"requires --acme-dir", "--domain=shop.test", local},
		{"require --domain", local},
		{"must be an https:// URL", "--acme-url="},
		{"must be an email address", "--acme-email=ann"},
		{"requires --domain or --tls-cert", "--redirect-listen=127.0.0.1:0"},
		{"not a directory", "--domain=shop.test", local, "--acme-dir", tempFile(t, "file", "")},
		{"address already in use", "--domain=shop.test", local, "--acme-dir", t.TempDir(), "--redirect-listen", c.GRPC},
	} {
		out, err := c.command(append([]string{"proxy", "--listen", "127.0.0.1:0"}, test[1:]...)...).CombinedOutput()
		if err == nil || !strings.Contains(string(out), test[0]) {
			t.Errorf("%v: %v: %s", test, err, out)
		}
	}
}
