//go:build unix

package proxy_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

// certificates writes a self-signed certificate for the name web into dir. It
// returns a configuration for clients and servers, and flags for TLS on both sides.
func certificates(t *testing.T, dir string) (*tls.Config, []string) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	systest.Must(t, err)
	template := &x509.Certificate{Subject: pkix.Name{CommonName: "web"}, DNSNames: []string{"web"}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour)}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	systest.Must(t, err)
	pkcs8, err := x509.MarshalPKCS8PrivateKey(key)
	systest.Must(t, err)
	systest.Must(t, os.WriteFile(dir+"/cert.pem", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), 0o600))
	systest.Must(t, os.WriteFile(dir+"/key.pem", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: pkcs8}), 0o600))
	pair, err := tls.LoadX509KeyPair(dir+"/cert.pem", dir+"/key.pem")
	systest.Must(t, err)
	config := &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: x509.NewCertPool(), ServerName: "web"}
	config.RootCAs.AppendCertsFromPEM([]byte(readFile(dir + "/cert.pem")))
	return config, []string{"--service", "web", "--tls-cert", dir + "/cert.pem", "--tls-key", dir + "/key.pem", "--upstream-ca", dir + "/cert.pem"}
}

func TestTLSAndCertificateReload(t *testing.T) {
	long(t)
	c, dir := startCluster(t, nil), t.TempDir()
	config, flags := certificates(t, dir)
	c.register("web", "v1", backend(t, config.Clone(), streams(nil)))
	for _, unverified := range [][]string{{"--upstream-tls"}, {"--upstream-ca", dir + "/cert.pem", "--upstream-server-name", "other"}} {
		c.proxy(append(unverified, "--service", "web")...).expectHandshakeFailure("a", "x509:")
	}
	p := c.proxy(append(flags, "--upstream-http2")...)
	ws := openWebSocket(t, tls.Client(p.send(""), config))

	systest.Must(t, os.WriteFile(dir+"/key.pem", []byte("half written"), 0o600))
	systest.Until(t, "a warning", func() bool { return strings.Contains(readFile(p.stderr), "keeping the previous pair") })
	systest.Must(t, tls.Client(p.send(""), config).Handshake())
	config, _ = certificates(t, dir)
	systest.Until(t, "the reload", func() bool { return strings.Contains(readFile(p.stderr), "certificate reloaded") })
	systest.Must(t, tls.Client(p.send(""), config).Handshake())
	ping(t, ws, ws)
}

func (p *process) expectHandshakeFailure(host, cause string) {
	p.t.Helper()
	equal(p.t, "unverified endpoint", p.get("/", "Host: "+host), "503 no endpoint can serve this request\n")
	systest.Until(p.t, cause, func() bool { return strings.Contains(readFile(p.stderr), cause) })
}

func TestGRPCOverTLS(t *testing.T) {
	c := startCluster(t, nil)
	config, flags := certificates(t, t.TempDir())
	_, address := grpcBackend(t, grpc.Creds(credentials.NewTLS(config)))
	c.register("web", "v1", address)
	p := c.proxy(flags...)
	ctx, api := p.grpc(credentials.NewTLS(config))
	stream, err := api.FullDuplexCall(ctx)
	systest.Must(t, err)
	pingGRPC(t, stream)
	p.terminate()
	systest.Until(t, "readiness to fail", func() bool { return p.admin("/readyz") == "503 shutting down\n" })
	pingGRPC(t, stream)
}

func TestCurlToNginx(t *testing.T) {
	long(t)
	systest.Tool(t, "curl")
	nginx := systest.Tool(t, "nginx")
	c, dir := startCluster(t, nil), t.TempDir()
	config, flags := certificates(t, dir)
	s := systest.New(t, "")
	address := s.Address()
	systest.Must(t, os.WriteFile(dir+"/nginx.conf", fmt.Appendf(nil, `daemon off; master_process off; pid nginx.pid; events {}
http {
	access_log off; client_max_body_size 0;
	client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
	server {
		listen %s ssl; ssl_certificate cert.pem; ssl_certificate_key key.pem; root .; dav_methods PUT;
		location = / { return 200 "$ssl_server_name $http_x_forwarded_proto"; }
	}
}`, address), 0o600))
	s.Start("nginx", nil, nginx, "-p", dir, "-e", "stderr", "-c", dir+"/nginx.conf")
	systest.Until(t, "nginx", func() bool {
		conn, err := tls.Dial("tcp", address, config)
		return err == nil && conn.Close() == nil
	})
	c.register("web", "v1", address)
	content := strings.Repeat("0123456789", 300_000)
	systest.Must(t, os.WriteFile(dir+"/upload", []byte(content), 0o600))
	proxies := map[string]*process{"https": c.proxy(flags...), "http": c.proxy("--service", "web", "--upstream-ca", dir+"/cert.pem")}
	for n, tc := range []struct{ scheme, option, version string }{
		{"http", "--http1.1", "1.1"}, {"http", "--http2", "1.1"}, {"http", "--http2-prior-knowledge", "2"}, {"https", "--http1.1", "1.1"}, {"https", "--http2", "2"},
	} {
		curl := func(path string, args ...string) string {
			out, err := exec.Command("curl", append(args, "-sS", "-m", "60", "--noproxy", "*", "--connect-to", "::"+proxies[tc.scheme].Listen,
				"--cacert", dir+"/cert.pem", tc.option, tc.scheme+"://web"+path)...).CombinedOutput()
			if err != nil {
				t.Fatalf("curl %v: %v: %.300s", tc, err, out)
			}
			return string(out)
		}
		file := fmt.Sprint("/file", n)
		equal(t, "protocol", curl("/", "-w", " %{http_version}"), "web "+tc.scheme+" "+tc.version)
		equal(t, "upload", curl(file, "-T", dir+"/upload", "-w", "%{http_code}"), "201")
		equal(t, "download is intact", curl(file) == content, true)
		equal(t, "range", curl(file, "-r", "13-15"), "345")
	}
}

func (c *cluster) enrol(service string) (dir string, source *svidfile.Source) {
	var reply struct{ Token string }
	systest.Must(c.t, json.Unmarshal(c.dona("svid", "token", "create", "--service", service, "--json"), &reply))
	dir = filepath.Join(c.t.TempDir(), service)
	c.dona("svid", "issue", "--token", reply.Token, "--out", dir)
	source, err := svidfile.Open(dir, svidfile.Options{})
	systest.Must(c.t, err)
	c.t.Cleanup(func() { _ = source.Close() })
	return dir, source
}

func startMTLSCluster(t *testing.T, ttl string) *cluster {
	long(t)
	return startCluster(t, map[string]string{"dev": "false", "trust-domain": "example.org", "bootstrap-listen": "127.0.0.1:0", "identity-ttl": ttl, "identity-min-ttl": "1s"})
}

func TestWorkloadIdentity(t *testing.T) {
	c := startMTLSCluster(t, "1h")
	_, web := c.enrol("web")
	_, billing := c.enrol("billing")
	address := backend(t, tlsconfig.MTLSServerConfig(web, web, tlsconfig.AuthorizeAny()), func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.TLS.PeerCertificates[0].URIs[0])
	})
	c.register("web", "v1", address, dona.WithIdentity(web))
	c.register("billing", "v1", address, dona.WithIdentity(billing))
	c.dona("ingress", "set", "web", "shop.test")
	c.dona("ingress", "set", "billing", "billing.test")
	c.dona("share", "set", "web", "--consumer", "edge", "--force") // register watches web
	edge, _ := c.enrol("edge")
	p := c.proxy("--identity", edge, "--upstream-spiffe")
	systest.Until(t, "a response", func() bool { return p.get("/", "Host: shop.test") == "200 spiffe://example.org/svc/edge" })
	c.awaitStats(1, 0)
	// The idle connection to the same address was verified for web only.
	p.expectHandshakeFailure("billing.test", "expected spiffe://example.org/svc/billing")
	c.dona("share", "set", "web", "--consumer", "billing", "--force")
	systest.Until(t, "the rule to be withdrawn", func() bool { return strings.HasPrefix(p.get("/", "Host: shop.test"), "503") })

	if out, err := c.command("proxy", "--listen", "127.0.0.1:0").CombinedOutput(); err == nil || !strings.Contains(string(out), "requires a workload identity") {
		t.Errorf("with an operator's identity: %v: %s", err, out)
	}
}

func TestSharedIdentityIsRenewed(t *testing.T) {
	c := startMTLSCluster(t, "20s")
	dir, source := c.enrol("web")
	first, err := source.GetX509SVID()
	systest.Must(t, err)
	proxies := []*process{c.proxy("--identity", dir), c.proxy("--identity", dir)}
	time.Sleep(time.Until(first.Certificates[0].NotAfter) + time.Second)
	c.register("web", "v1", backend(t, nil, respond("ok")), dona.WithIdentity(source))
	c.dona("ingress", "set", "web", "shop.test")
	for _, p := range proxies {
		systest.Until(t, "a rule set after the first SVID expired", func() bool { return p.get("/", "Host: shop.test") == "200 ok" })
	}
}
