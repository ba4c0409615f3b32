package egress

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net/url"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// Clients reach HTTP and HTTPS sites through TLS listeners, which follow their certificate's files.
func TestTLSListener(t *testing.T) {
	systest.Long(t)
	p := startPoolAt(t, "https")
	g, goClient := p.gateways[0], p.newGoClient()
	check := func(t *testing.T, c client) {
		for i, upstream := range upstreams {
			for j, req := range requests(c, upstream, 0) {
				if r := p.exchange(c, req, clientPassword, p.gateways[(i+j)%2]); r.err != nil {
					t.Error(r)
				}
			}
		}
	}
	check(t, goClient)
	t.Run("curl", func(t *testing.T) {
		systest.Tool(t, "curl")
		check(t, curlClient{p})
		p.checkLoginRequired(curlClient{p})
	})
	t.Run("requests", func(t *testing.T) { check(t, pythonClient{p, pythonWithRequests(t)}) })
	t.Run("Chromium", func(t *testing.T) {
		b := p.startBrowser(systest.Tool(t, "chromium"), clientPassword)
		b.openPages()
		check(t, b)
		p.checkWebSockets(b)
	})

	presents := func(c certificate) bool {
		roots := x509.NewCertPool()
		roots.AddCert(c.Leaf)
		conn, err := tls.Dial("tcp", g.listen, &tls.Config{RootCAs: roots})
		return err == nil && conn.Close() == nil
	}
	renewed := p.newCertificate("renewed")
	systest.Must(t, os.Rename(renewed.file, p.siteCert.file))
	g.WaitForOutput("keeping the previous pair")
	if !presents(p.siteCert) {
		t.Error("a certificate without its key replaced the previous one")
	}
	systest.Must(t, os.Rename(renewed.keyFile, p.siteCert.keyFile))
	systest.Until(t, "the renewed certificate", func() bool { return presents(renewed) })
	goClient.CloseIdleConnections()
	p.stop()
}

func pythonWithRequests(t *testing.T) string {
	for _, python := range []string{"python3", "/usr/bin/python3"} {
		if exec.CommandContext(t.Context(), python, "-c", "import requests").Run() == nil {
			return python
		}
	}
	t.Skip("missing tool: python3-requests")
	return ""
}

type pythonClient struct {
	*pool
	python string
}

func (pythonClient) name() string { return "requests" }

func (c pythonClient) send(ctx context.Context, gateway *url.URL, req request) response {
	const script = `import sys, requests
method, url, proxy, ca = sys.argv[1:]
r = requests.request(method, url, data=sys.stdin.read(), proxies={"http": proxy, "https": proxy}, verify=ca)
print(r.status_code, r.text, end="")`
	out, err := c.runClient(ctx, req.body, c.python, "-c", script, req.method, req.url(), gateway.String(), c.siteCert.file)
	code, body, _ := strings.Cut(out, " ")
	status, _ := strconv.Atoi(code)
	return response{status: status, body: body, err: err}
}
