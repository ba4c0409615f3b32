package clients

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// The example ingress routes requests to two services, across rule changes and a kill
// of the host.
func TestIngressProcess(t *testing.T) {
	systest.Long(t)
	h := systest.NewHost(t)
	h.Serve()
	ctx := t.Context()
	admin := donav1.NewControlPlaneClient(h.Dial())

	services := workload.Client(t, h.GRPC)
	for _, e := range []struct{ service, region string }{{"shop", "eu"}, {"shop", "us"}, {"pages", "eu"}} {
		backend := systest.Serve(t, func(w http.ResponseWriter, r *http.Request) {
			_, _ = fmt.Fprintf(w, "%s in %s for %s%s", e.service, e.region, r.Host, r.URL.Path)
		})
		if _, err := services.Register(ctx, dona.OwnEndpoint{
			Service: e.service, ID: e.service + "-" + e.region, Address: backend, Variant: "v1", Region: e.region,
		}); err != nil {
			t.Fatal(err)
		}
	}
	endpoints := func(service string) int { return len(workload.Status(ctx, admin, service).GetConfig().GetEndpoints()) }
	systest.Until(t, "the endpoints", func() bool { return endpoints("shop") == 2 && endpoints("pages") == 1 })
	rule := func(service, host, prefix string, regions ...string) {
		t.Helper()
		_, err := admin.SetIngress(ctx, &donav1.SetIngressRequest{Service: service, Host: host, PathPrefix: prefix, AllowedRegions: regions})
		systest.Must(t, err)
	}
	rule("shop", "shop.example.com", "/")
	rule("shop", "shop.example.com", "/eu", "eu")
	rule("pages", "*.example.com", "/")

	edge := startIngress(t, h)
	get := func(host, path string) (int, string) {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+edge+path, nil)
		systest.Must(t, err)
		req.Host = host
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return 0, err.Error()
		}
		defer func() { _ = resp.Body.Close() }()
		body, _ := io.ReadAll(resp.Body)
		return resp.StatusCode, string(body)
	}
	systest.Until(t, "the rules", func() bool { code, _ := get("shop.example.com", "/"); return code == 200 })
	all := func(when string) {
		t.Helper()
		for range 20 {
			if code, body := get("shop.example.com", "/eu/x"); code != 200 || body != "shop in eu for shop.example.com/eu/x" {
				t.Fatalf("%s: %d %s", when, code, body)
			}
			if code, body := get("a.example.com", "/x"); code != 200 || !strings.HasPrefix(body, "pages in eu") {
				t.Fatalf("%s: %d %s", when, code, body)
			}
			if code, body := get("other.org", "/"); code != 404 {
				t.Fatalf("%s: %d %s", when, code, body)
			}
		}
	}
	all("with the host")
	h.Kill()
	all("without the host")
	h.Serve()
	systest.Until(t, "the endpoints after kill -9", func() bool { return endpoints("shop") == 2 && endpoints("pages") == 1 })
	all("after kill -9")
	rule("pages", "shop.example.com", "/docs")
	systest.Until(t, "a rule that is new", func() bool {
		_, body := get("shop.example.com", "/docs")
		return strings.HasPrefix(body, "pages")
	})
	// A rule whose regions have no endpoint denies the request, although another rule matches.
	rule("shop", "shop.example.com", "/mars", "mars")
	systest.Until(t, "a rule that denies", func() bool { code, _ := get("shop.example.com", "/mars"); return code == 503 })
}

// startIngress runs the example until the test ends, and returns its address.
func startIngress(t *testing.T, h *systest.Host) string {
	t.Helper()
	address := h.System.Address()
	p := h.System.Start("ingress", nil, systest.Build(t, "examples/ingress"), "-host", h.GRPC, "-listen", address, "-caller", "edge", "-region", "eu", "-refresh", "200ms")
	p.WaitForOutput("listening on " + address)
	t.Cleanup(func() {
		p.Stop(systest.Patience)
		if code := p.Wait(); code != 0 {
			t.Errorf("the ingress exited with %d:\n%s", code, p.Output())
		}
	})
	return address
}
