package dona_test

import (
	"cmp"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/internal/protocol/preview"
	"github.com/dodona-project/dodona/internal/testing/donatest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// previewedCanary returns a rollout that rehearses, and its token.
func previewedCanary(percent uint32) (_ *donav1.ConfigSnapshot, token string) {
	s := sampledCanary(percent)
	s.CookieKey = []byte("key")
	s.Preview = &donav1.PreviewTarget{RolloutId: "r1", Variant: "v2"}
	s.Rehearsal = &donav1.RehearsalSettings{CanaryVariant: "v2", StableVariant: "v1"}
	return s, preview.Token(s.CookieKey, "checkout", s.Preview)
}

func mustGetNoRequest(t *testing.T) http.HandlerFunc {
	return func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("unexpected request for %s with %v", r.URL, r.Header)
	}
}

func TestPreviewReachesOnlyTheCanary(t *testing.T) {
	canary := func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(5 * time.Second) // long enough to be reported as open
		status, err := strconv.Atoi(r.URL.Path[1:])
		if err != nil {
			panic(http.ErrAbortHandler)
		}
		w.Header().Set("Cache-Control", "public, max-age=60, immutable")
		w.Header().Set("CDN-Cache-Control", "max-age=60")
		w.WriteHeader(status)
		fmt.Fprint(w, r.Header["Cookie"], r.Header[preview.Header])
	}
	for _, row := range []struct {
		sticky  bool
		percent uint32
	}{{false, 0}, {true, 0}, {false, 50}, {true, 50}} {
		synctest.Test(t, func(t *testing.T) {
			snapshot, token := previewedCanary(row.percent)
			site := newSampledSite(t, snapshot, row.sticky, mustGetNoRequest(t), canary)
			tester := site.client("192.0.2.1:1")
			for _, headers := range [][]string{
				{"Dona-Preview: " + token, "Cookie: a=1; " + preview.CookieName("other") + "=x; b=2"},
				{"Cookie: a=1; " + preview.CookieName("checkout") + "=" + token + "; b=2", asPage},
			} {
				for _, status := range []int{200, 404, 500} {
					tester.expectStatus(status, fmt.Sprint("/", status), headers...)
					h := tester.response.Header()
					got := fmt.Sprint(tester.response.Body, h[preview.VariantHeader], h["Cache-Control"], h["Cdn-Cache-Control"])
					if want := "[a=1; b=2] [] [v2] [private, no-store] []"; got != want {
						t.Errorf("%v: got %s, want %s", row, got, want)
					}
				}
				tester.expectStatus(http.StatusBadGateway, "/crash", headers...)
			}
			time.Sleep(time.Minute)
			for _, batch := range site.Batches() {
				if len(batch.Calls)+len(batch.Open)+len(batch.Rehearsals) > 0 {
					t.Errorf("%v: a preview was reported: %v", row, batch)
				}
			}
		})
	}
}

func TestClosedClientInsideABoundaryPicksNoVariant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		snapshot, token := previewedCanary(50)
		snapshot.Boundaries = &donav1.Boundaries{Exempt: true}
		serve := func(http.ResponseWriter, *http.Request) {}
		site := newSampledSite(t, snapshot, true, serve, serve)
		visitor := site.client("192.0.2.1:1")
		visitor.expectStatus(http.StatusOK, "/", asPage) // its cookie now names a variant
		if err := site.Client.Close(); err != nil {
			t.Fatal(err)
		}
		visitor.expectStatus(http.StatusBadGateway, "/", asPage)
		visitor.expectStatus(http.StatusBadGateway, "/", "Dona-Preview: "+token)
	})
}

func TestUnusablePreviewSelectsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		snapshot, token := previewedCanary(50)
		site := newSampledSite(t, snapshot, true, mustGetNoRequest(t), mustGetNoRequest(t))
		tester := site.client("192.0.2.1:1")
		expect := func(status int, token string) {
			t.Helper()
			tester.expectStatus(status, "/", "Dona-Preview: "+token)
			tester.expectStatus(status, "/", "Cookie: "+preview.CookieName("checkout")+"="+token, asPage)
			if !strings.Contains(tester.response.Body.String(), `href="?dona_preview=exit"`) {
				t.Errorf("no way back in %s", tester.response.Body)
			}
		}
		for _, invalid := range []string{
			"", ".", "x" + token[1:], token[:len(token)-1], token + `"`,
			preview.Token(snapshot.CookieKey, "other", snapshot.Preview),
			preview.Token(nil, "checkout", snapshot.Preview),
		} {
			expect(http.StatusForbidden, invalid)
		}
		for _, row := range []struct {
			status int
			change func(*donav1.ConfigSnapshot)
		}{
			{410, func(s *donav1.ConfigSnapshot) { s.Preview = nil }},
			{410, func(s *donav1.ConfigSnapshot) { s.Preview.RolloutId = "r2" }},
			{503, func(s *donav1.ConfigSnapshot) { s.Endpoints = s.Endpoints[:1] }},
			{503, func(s *donav1.ConfigSnapshot) { s.Endpoints[1].LbWeight = 0 }},
			{503, func(s *donav1.ConfigSnapshot) { s.Endpoints[1].Address = "closed:80" }},
			{503, func(s *donav1.ConfigSnapshot) { s.Residency = &donav1.ResidencyPolicy{AllowedRegions: []string{"us"}} }},
		} {
			changed, _ := previewedCanary(50)
			row.change(changed)
			site.Publish(changed)
			expect(row.status, token)
		}
	})
}

func TestPreviewLinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		snapshot, token := previewedCanary(0)
		site := newSampledSite(t, snapshot, false, http.NotFound, func(http.ResponseWriter, *http.Request) {})
		browser := site.client("192.0.2.1:1")
		browser.expectStatus(http.StatusBadRequest, "/shop/_dona/preview")
		browser.expectStatus(http.StatusOK, "/shop/_dona/preview", "Accept: text/html")
		browser.expectStatus(http.StatusForbidden, "/shop/_dona/preview", "Dona-Preview: x")
		browser.expectStatus(http.StatusNotFound, "/shop/")
		browser.expectStatus(http.StatusNoContent, "/shop/_dona/preview", "Dona-Preview: "+token)
		browser.expectStatus(http.StatusOK, "/shop/")
		browser.expectStatus(http.StatusSeeOther, "//other.test/cart?dona_preview=exit")
		h := browser.response.Header()
		if h.Get("Location") != "./cart" || !strings.Contains(h.Get("Set-Cookie"), "Max-Age=0") {
			t.Errorf("leaving has the header %v", h)
		}
		browser.expectStatus(http.StatusNotFound, "/shop/", "Cookie: "+preview.CookieName("other")+"="+token)
	})
}

func TestPreviewKeepsItsEndpointAndItsStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		snapshot, token := previewedCanary(0)
		snapshot.Endpoints = donatest.Canary(4).Endpoints // the last two refuse connections
		n := donatest.NewNetwork(t, snapshot, dona.WithCaller("web", ""), dona.WithStreamGrace(time.Second))
		for _, address := range []string{"canary-0:80", "canary-1:80"} {
			server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-Type", "text/event-stream")
				fmt.Fprint(w, "from ")
				_ = http.NewResponseController(w).Flush()
				time.Sleep(5 * time.Second)
				fmt.Fprint(w, address)
			})}
			listener := n.Listen(address)
			go func() { _ = server.Serve(listener) }()
			defer server.Close()
		}
		ingress, err := n.Client.Ingress(dona.IngressConfig{Service: "checkout", Sticky: true, Transport: n.Transport()})
		if err != nil {
			t.Fatal(err)
		}
		tester := (&sampledSite{Network: n, t: t, ingress: ingress}).client("192.0.2.1:1")
		first := ""
		for range 12 {
			tester.expectStatus(http.StatusOK, "/", "Dona-Preview: "+token)
			got := tester.response.Body.String()
			first = cmp.Or(first, got)
			if got != first || !strings.HasPrefix(got, "from canary") {
				t.Errorf("got %q, and at first %q", got, first)
			}
		}
	})
}
