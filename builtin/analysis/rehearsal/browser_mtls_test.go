package rehearsal

import (
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser/browsertest"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/testing/svidtest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

func TestBrowserOpensAnMTLSCanary(t *testing.T) {
	b := browsertest.Start(t)
	t.Parallel()
	ca := svidtest.NewCA(t, "example.org")
	serve := func(s site, mtls bool) []string {
		mux := http.NewServeMux()
		for path, handler := range s {
			mux.Handle(path, handler)
		}
		server := httptest.NewUnstartedServer(mux)
		if mtls {
			source := ca.Source("/svc/web")
			server.Listener = tls.NewListener(server.Listener, tlsconfig.MTLSServerConfig(source, source, tlsconfig.AuthorizeAny()))
		}
		server.Start()
		t.Cleanup(server.Close)
		return []string{server.Listener.Addr().String()}
	}
	cert, key, err := ca.Issue("/rehearsal/web").Marshal()
	if err != nil {
		t.Fatal(err)
	}
	bundle, err := ca.Bundle().Marshal()
	if err != nil {
		t.Fatal(err)
	}
	o, req := (&trial{}).inBrowser(t, b)
	req.StableAddresses, req.CanaryAddresses = serve(scripted(nil), false), serve(scripted(runs(showText+"null.price")), true)
	req.Rehearsal.MtlsAddresses = req.CanaryAddresses
	req.Rehearsal.Identity = &pluginv1.RehearsalIdentity{CertificatePem: cert, KeyPem: key, BundlePem: bundle}
	dial, err := fetch.WithMTLS((&net.Dialer{}).DialContext, "web", req.Rehearsal)
	if err != nil {
		t.Fatal(err)
	}
	o.Transport = fetch.NewTransport(dial)
	expect(t, Run(t.Context(), o, req).Reply, donav1.Verdict_VERDICT_BREACH, "throws TypeError", "exception:GET /")
}
