package dona_test

import (
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/internal/testing/donatest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// monitoredCanary is sampledCanary with a visitor key.
func monitoredCanary(percent uint32) *donav1.ConfigSnapshot {
	s := sampledCanary(percent)
	s.Weights[0].VisitorKey = "rollout"
	s.Weights[0].Standby, s.Weights[1].Standby = percent == 0, percent == 100
	return s
}

// promotedWithStandby is the snapshot that follows monitoredCanary.
func promotedWithStandby() *donav1.ConfigSnapshot {
	s := donatest.Canary(1)
	s.Weights[0].VisitorKey = "rollout"
	return s
}

func TestCallsOutsideTheComparisonAreSampled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		redrawn, next := monitoredCanary(25), monitoredCanary(25)
		redrawn.Weights[0].SampleKey = "r2"
		next.Weights[0].VisitorKey = "next rollout"
		n := donatest.NewNetwork(t, donatest.Canary(1))
		for _, snapshot := range []*donav1.ConfigSnapshot{
			monitoredCanary(25), redrawn, monitoredCanary(0), promotedWithStandby(), next, sampledCanary(25),
			sampledCanary(0), donatest.Canary(1), // without samples
		} {
			n.Publish(snapshot)
			pick, err := n.Client.Service("checkout").Pick(t.Context(), dona.Request{Unit: "a"})
			if err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			pick.Done(dona.Outcome{Success: true})
		}
		samples, calls := reportedSamples(n)
		if calls != 8 || len(samples) != 6 {
			t.Fatalf("%d calls with the samples %v", calls, samples)
		}
		var got []string
		for _, s := range samples {
			got = append(got, fmt.Sprint(s.BasisPoints, s.Visitor != 0, s.Visitor == samples[0].Visitor, s.Source))
		}
		want := []string{"2500 true true 0", "2500 true true 0", "0 true true 0", "0 true true 0", "2500 true false 0", "2500 false false 0"}
		if !slices.Equal(got, want) || samples[0].Client == samples[1].Client {
			t.Errorf("share, has a visitor, same visitor, source: %q, want %q; samples: %v", got, want, samples)
		}
	})
}

// sampledSite is an ingress in front of a stable and a canary server.
type sampledSite struct {
	*donatest.Network
	t       *testing.T
	ingress *dona.Ingress
	seen    int // samples
}

func newSampledSite(t *testing.T, snapshot *donav1.ConfigSnapshot, sticky bool, stable, canary http.HandlerFunc) *sampledSite {
	s := &sampledSite{Network: donatest.NewNetwork(t, snapshot, dona.WithCaller("web", "")), t: t}
	for address, handler := range map[string]http.HandlerFunc{"stable:80": stable, "canary-0:80": canary} {
		server, listener := &http.Server{Handler: handler}, s.Listen(address)
		go func() { _ = server.Serve(listener) }()
		t.Cleanup(func() {
			_ = server.Close()
			time.Sleep(time.Minute)
		})
	}
	var err error
	s.ingress, err = s.Client.Ingress(dona.IngressConfig{
		Service: "checkout", Sticky: sticky, Transport: s.Transport(),
		Request: func(r *http.Request) dona.Request { return dona.Request{Unit: r.Header.Get("User")} },
	})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// siteClient keeps the sticky cookie and the latest response.
type siteClient struct {
	site     *sampledSite
	address  string
	cookie   string
	bypassed bool // a load balancer sends its other requests past the ingress
	response *httptest.ResponseRecorder
}

func (s *sampledSite) client(address string) *siteClient {
	return &siteClient{site: s, address: address}
}

const (
	asPage   = "Sec-Fetch-Mode: navigate"
	fromPage = "Sec-Fetch-Mode: no-cors"
)

// get returns the sample of a request, or nil if it has none.
func (c *siteClient) get(path string, headers ...string) *donav1.CallSample {
	r := httptest.NewRequest(http.MethodGet, path, nil)
	r.RemoteAddr = c.address
	r.Header.Set("Cookie", c.cookie)
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		r.Header.Set(name, value)
	}
	synctest.Wait()
	c.response = httptest.NewRecorder()
	var w http.ResponseWriter = c.response
	if c.bypassed {
		w = bypassedWriter{w}
	}
	c.site.ingress.ServeHTTP(w, r)
	if cookie, _, found := strings.Cut(c.response.Header().Get("Set-Cookie"), ";"); found {
		c.cookie = cookie
	}
	samples, _ := reportedSamples(c.site.Network)
	added := samples[c.site.seen:]
	c.site.seen = len(samples)
	if len(added) > 1 {
		c.site.t.Errorf("%s has the samples %v", path, added)
	}
	if len(added) == 0 {
		return nil
	}
	return added[0]
}

// expectMiss checks how a request for a missing file is reported: "counted", "excused" or "omitted".
func (c *siteClient) expectMiss(want, path string, headers ...string) {
	c.site.t.Helper()
	sample, got := c.get(path, headers...), "counted"
	if sample == nil {
		got = "omitted"
	} else if sample.ForeignAsset {
		got = "excused"
	}
	if got != want {
		c.site.t.Errorf("%s was %s, want %s", path, got, want)
	}
	if sample != nil && sample.Missing != strings.HasPrefix(path, "/spa/") {
		c.site.t.Errorf("%s has the sample %v", path, sample)
	}
}

// buildOf serves pages and the files that have the variant in their name. It returns the page for
// other paths under /spa/.
func buildOf(variant string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		switch path := r.URL.Path; {
		case strings.Contains(path, variant):
			_, _ = io.WriteString(w, "file")
		case path == "/", strings.HasPrefix(path, "/spa/"):
			_, _ = io.WriteString(w, "<html>")
		default:
			http.NotFound(w, r)
		}
	}
}

type bypassedWriter struct{ http.ResponseWriter }

func (bypassedWriter) ForwardedClient() string { return "192.0.2.9" }
func (bypassedWriter) Bypassed() bool          { return true }

func TestBypassedIngressExcusesMissingFiles(t *testing.T) {
	for bypassed, want := range map[bool]string{false: "counted", true: "excused"} {
		synctest.Test(t, func(t *testing.T) {
			c := newSampledSite(t, monitoredCanary(0), false, buildOf("v1"), buildOf("v2")).client("192.0.2.1:1")
			c.bypassed = bypassed
			c.get("/", asPage)
			c.expectMiss(want, "/app-v2.js", fromPage)
		})
	}
}

func TestSourceOfARequest(t *testing.T) {
	for _, sticky := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := newSampledSite(t, promotedWithStandby(), sticky, buildOf("v1"), buildOf("v2"))
			var sources []uint32
			var got []int // the first request with the same source
			for _, address := range []string{
				"192.0.2.1:1", "192.0.2.1:2", "[::ffff:192.0.2.1]:3", "192.0.2.2:1",
				"[2001:db8::1]:1", "[2001:db8::ff:2]:2", "[2001:db8:0:1::1]:1",
			} {
				source := s.client(address).get("/").GetSource()
				sources = append(sources, source)
				got = append(got, slices.Index(sources, source))
			}
			if want := []int{0, 0, 0, 3, 4, 4, 6}; !slices.Equal(got, want) || slices.Contains(sources, 0) {
				t.Errorf("sticky %t: sources %v", sticky, sources)
			}
			if sample := s.client("@").get("/"); sample == nil || sample.Source != 0 {
				t.Errorf("sticky %t: without an address: %v", sticky, sample)
			}
			if sample := s.client("192.0.2.1:1").get("/", "User: a"); sample.GetVisitor() == 0 || sample.Source != 0 {
				t.Errorf("sticky %t: with a unit: %v", sticky, sample)
			}
			browser := s.client("192.0.2.1:1")
			first, second := browser.get("/"), browser.get("/")
			if (second.GetSource() == 0) != sticky || (first.GetVisitor() != 0) != sticky || first.GetVisitor() != second.GetVisitor() {
				t.Errorf("sticky %t: a browser has the samples %v and %v", sticky, first, second)
			}
		})
	}
}

func TestPageWithoutSticky(t *testing.T) {
	for _, sticky := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := newSampledSite(t, monitoredCanary(50), sticky, buildOf("v1"), buildOf("v2"))
			for _, c := range []struct {
				path    string
				headers []string
				want    bool
			}{
				{"/", []string{asPage}, !sticky},
				{"/", []string{"Accept: text/html,*/*", "User-Agent: Mozilla/5.0"}, !sticky},
				{"/", []string{"Accept: text/html,*/*", "User-Agent: Java/21"}, false},
				{"/", []string{asPage, "User: a"}, false},
				{"/", []string{"Accept: */*"}, false},
				{"/v1-v2.txt", []string{asPage}, false},
				{"/wp-admin", []string{asPage}, false},
			} {
				if sample := s.client("192.0.2.1:1").get(c.path, c.headers...); sample == nil || sample.PageWithoutSticky != c.want {
					t.Errorf("sticky %t: %v has the sample %v", sticky, c, sample)
				}
			}
		})
	}
}

func TestRequestsOfOpenPagesAreMarked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		visitor := newSampledSite(t, monitoredCanary(50), true, buildOf("v1"), buildOf("v2")).client("192.0.2.1:1")
		for _, header := range []string{asPage, fromPage, asPage} {
			if sample := visitor.get("/", header); sample == nil || sample.OpenPage != (header == fromPage) {
				t.Errorf("%s has the sample %v", header, sample)
			}
		}
	})
}

func TestMissingFilesWithStickySessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSampledSite(t, monitoredCanary(0), true, buildOf("v1"), buildOf("v2"))
		returning, fresh := s.client("192.0.2.1:1"), s.client("192.0.2.2:1")
		returning.get("/", asPage)
		for _, snapshot := range []*donav1.ConfigSnapshot{monitoredCanary(100), promotedWithStandby()} {
			s.Publish(snapshot)
			returning.get("/", asPage)
			fresh.get("/", asPage)
			for _, dir := range []string{"/assets/", "/spa/"} {
				fresh.expectMiss("counted", dir+"app-v1.js", fromPage)
				returning.expectMiss("omitted", dir+"app-v1.js", fromPage)
				returning.expectMiss("counted", dir+"in-no-build.js", fromPage)
				s.client("192.0.2.3:1").expectMiss("excused", dir+"app-v1.js")
				s.client("192.0.2.3:1").expectMiss("omitted", dir+"app-v1.js", fromPage)
			}
			returning.expectMiss("counted", "/api/v1/orders", fromPage)
		}

		// Another gate may count a 404 as a failure.
		otherGate := monitoredCanary(100)
		otherGate.Weights[0].SampleKey = ""
		s.Publish(otherGate)
		returning.expectMiss("omitted", "/api/v1/orders", fromPage)
	})
}

func TestMissIsExcusedIfTheOtherVariantFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stable := func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/" {
				panic(http.ErrAbortHandler)
			}
		}
		s := newSampledSite(t, monitoredCanary(0), true, stable, buildOf("v2"))
		c := s.client("192.0.2.1:1")
		c.get("/", asPage)
		s.Publish(monitoredCanary(100))
		c.get("/", asPage)
		c.expectMiss("omitted", "/app-v1.js", fromPage)
	})
}

func TestMissingFilesWithoutStickySessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSampledSite(t, monitoredCanary(0), false, buildOf("v1"), buildOf("v2"))
		api := s.client("192.0.2.9:1")
		api.expectMiss("counted", "/photos/1.png") // the service has no pages so far
		api.expectMiss("excused", "/photos/1.png", fromPage)

		returning, fresh := s.client("192.0.2.1:1"), s.client("192.0.2.2:1")
		returning.get("/", asPage)
		api.expectMiss("excused", "/photos/1.png")
		api.expectMiss("counted", "/orders.json")
		api.expectMiss("excused", "/spa/app.js")

		s.Publish(promotedWithStandby())
		returning.expectMiss("excused", "/app-v1.js", fromPage)
		returning.get("/", asPage)
		returning.expectMiss("excused", "/app-v1.js", fromPage)
		fresh.get("/", asPage)
		fresh.expectMiss("counted", "/spa/app.js", fromPage)
		fresh.expectMiss("counted", "/app.js", fromPage)
		time.Sleep(time.Minute)
		fresh.expectMiss("excused", "/app.js", fromPage) // an older tab may have requested it

		s.Publish(monitoredCanary(100))
		fresh.get("/", asPage)
		fresh.expectMiss("excused", "/favicon.ico", fromPage)
		fresh.get("/", asPage, "User: a")
		fresh.expectMiss("counted", "/app.js", fromPage, "User: a")
	})
}

func TestGraphQLErrorsAreSampled(t *testing.T) {
	const body = `{"errors":[{"message":"permission denied"}]}`
	server := func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Accepted", r.Header.Get("Accept-Encoding"))
		if r.URL.Query().Has("healthy") {
			_, _ = io.WriteString(w, `{"data":{"errors":[1]}}`)
			return
		}
		if r.Header.Get("Accept-Encoding") != "gzip" {
			_, _ = io.WriteString(w, body)
			return
		}
		w.Header().Set("Content-Encoding", "gzip")
		compressed := gzip.NewWriter(w)
		_, _ = io.WriteString(compressed, body)
		_ = compressed.Close()
	}
	synctest.Test(t, func(t *testing.T) {
		const browser = "Accept-Encoding: gzip, br"
		s := newSampledSite(t, monitoredCanary(50), false, server, server)
		c := s.client("192.0.2.1:1")
		if sample := c.get("/graphql", "Accept-Encoding: identity"); !sample.GetGraphqlErrors() || c.response.Body.String() != body {
			t.Errorf("plain: %v, with the body %q", sample, c.response.Body)
		}
		if sample := c.get("/graphql", browser); !sample.GetGraphqlErrors() || c.response.Header().Get("Content-Encoding") != "gzip" {
			t.Errorf("compressed: %v, with the headers %v", sample, c.response.Header())
		}
		for _, path := range []string{"/graphql?healthy", "/orders"} {
			if sample := c.get(path, browser); sample == nil || sample.GraphqlErrors {
				t.Errorf("%s: %v", path, sample)
			}
		}
		s.Publish(donatest.Canary(1))
		if sample := c.get("/graphql", browser); sample != nil || c.response.Header().Get("Accepted") != "gzip, br" {
			t.Errorf("outside a rollout: %v, with the headers %v", sample, c.response.Header())
		}
	})
}
