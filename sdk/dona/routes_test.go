package dona_test

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/testing/donatest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

func routedCanary() *donav1.ConfigSnapshot {
	s := donatest.Canary(1)
	s.Weights[0].UnderAnalysis, s.Weights[0].Routes = true, []*donav1.Route{{Name: "cart", PathPrefix: "/cart"}}
	return s
}

// proxyTo returns a function that sends a request through an ingress to the canary's handler.
func proxyTo(t *testing.T, n *donatest.Network, handler http.HandlerFunc) func(path, contentType string) *httptest.ResponseRecorder {
	server := &http.Server{Handler: handler}
	go func() { _ = server.Serve(n.Listen("canary-0:80")) }()
	t.Cleanup(func() { _ = server.Close(); time.Sleep(time.Minute) })
	synctest.Wait()
	proxy, err := n.Client.Ingress(dona.IngressConfig{Service: "checkout", Transport: n.Transport()})
	if err != nil {
		t.Fatal(err)
	}
	return func(path, contentType string) *httptest.ResponseRecorder {
		w, r := httptest.NewRecorder(), httptest.NewRequest("POST", path, nil)
		r.Header.Set("Content-Type", contentType)
		proxy.ServeHTTP(w, r)
		return w
	}
}

func TestReportedRoutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := donatest.NewNetwork(t, routedCanary(), dona.WithCaller("web", ""))
		answer := "0"
		call := proxyTo(t, n, func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("Content-Type") != "" && answer != "" {
				w.Header().Set("Content-Type", r.Header.Get("Content-Type"))
				w.Header().Set("Grpc-Status", answer)
			}
		})
		long := "/shop.Cart/" + strings.Repeat("x", 80)
		call("/cart/1?q=1", "")
		call("/other", "")
		call("/shop.Cart/Add", "application/grpc")
		call(long, "application/grpc-web")
		call("/cart/"+strings.Repeat("x", 300), "application/grpc")
		answer = "12"
		call("/shop.Cart/Add", "application/grpc")
		call("/scanner.Guess/One", "application/grpc")
		call("/scanner.Guess/Two", "application/grpc-web")
		answer = ""
		call(long, "application/grpc-web")
		n.Publish(donatest.Canary(1))
		answer = "5"
		call("/shop.Cart/Add", "application/grpc")

		time.Sleep(3 * time.Second)
		var got []string
		for _, b := range n.Batches() {
			for _, c := range b.Calls {
				got = append(got, fmt.Sprint(c.Route, " ", c.Code, " ", c.Success))
			}
		}
		want := []string{"cart 200 true", " 200 true", "/shop.Cart/Add OK true", long + " OK true", "cart OK true",
			"/shop.Cart/Add Unimplemented false", long + " 200 false", " NotFound true"}
		if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestRoutesFromTheDiskCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "cache")
		n := donatest.NewNetwork(t, routedCanary(), dona.WithCacheDir(dir))
		time.Sleep(2 * time.Second)
		offline, err := dona.Dial(t.Context(), "nowhere:1", dona.WithDialer(n.Dial), dona.WithCacheDir(dir))
		if err != nil {
			t.Fatal(err)
		}
		defer offline.Close()
		service := offline.Service("checkout")
		if err := service.Ready(t.Context()); err != nil {
			t.Fatal(err)
		}
		if got := (*client.Service)(service).Calls().Routes.HTTP("GET", "/cart"); got != "cart" {
			t.Errorf("got %q", got)
		}
	})
}

func webFrame(flags byte, payload string) string {
	return string(binary.BigEndian.AppendUint32([]byte{flags}, uint32(len(payload)))) + payload
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestGRPCWebOutcomes(t *testing.T) {
	var zipped bytes.Buffer
	zip := gzip.NewWriter(&zipped)
	if _, err := io.WriteString(zip, "grpc-status: 14\r\n"); err != nil || zip.Close() != nil {
		t.Fatal(err)
	}
	ok := webFrame(0x80, "grpc-status:0\r\n")
	message := webFrame(0, ok) // looks like a trailer
	for name, c := range map[string]struct {
		header string
		frames []string
		want   string
	}{
		"header":             {"Grpc-Status=13", nil, "failed Internal 0s"},
		"ok":                 {"", []string{message, webFrame(0, ""), ok}, "ok OK 0s"},
		"error":              {"", []string{message, webFrame(0x80, "grpc-message: no\r\nGrpc-Status: 13")}, "failed Internal 0s"},
		"caller's error":     {"", []string{webFrame(0x80, "grpc-status: 5\r\n")}, "ok NotFound 0s"},
		"gzip trailer":       {"", []string{webFrame(0x81, zipped.String())}, "failed Unavailable 0s"},
		"other compression":  {"", []string{webFrame(0x81, "?")}, ""},
		"compressed body":    {"Content-Encoding=br", []string{"?"}, ""},
		"no trailer":         {"", []string{message}, "failed Unknown 0s"},
		"no body":            {"", nil, "failed Unknown 0s"},
		"trailer, no status": {"", []string{webFrame(0x80, "")}, "failed Unknown 0s"},
		"truncated trailer":  {"", []string{ok[:len(ok)-1]}, "failed Unknown 0s"},
	} {
		for _, kind := range []string{"application/grpc-web+proto", "application/grpc-web-text"} {
			var body string
			for _, frame := range c.frames {
				if strings.HasSuffix(kind, "text") {
					frame = base64.StdEncoding.EncodeToString([]byte(frame))
				}
				body += frame
			}
			header := http.Header{"Content-Type": {kind}}
			if key, value, found := strings.Cut(c.header, "="); found {
				header.Set(key, value)
			}
			t.Run(name+"/proxy/"+kind, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					n := donatest.NewNetwork(t, routedCanary(), dona.WithCaller("web", ""))
					got := proxyTo(t, n, func(w http.ResponseWriter, _ *http.Request) {
						maps.Copy(w.Header(), header)
						_, _ = io.WriteString(w, body)
					})("/shop.Cart/Add", kind)
					if got.Body.String() != body {
						t.Errorf("the body changed to %q", got.Body)
					}
					n.Expect("v2", c.want)
				})
			})
			t.Run(name+"/bytewise with a hook/"+kind, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					n := donatest.NewNetwork(t, routedCanary())
					client := &http.Client{Transport: n.Client.Transport(dona.TransportConfig{
						Failure: func(r *http.Response) bool { _, failed := dona.Classify(r); return failed },
						Base: roundTripper(func(*http.Request) (*http.Response, error) {
							return &http.Response{StatusCode: 200, Header: header, Body: io.NopCloser(iotest.OneByteReader(strings.NewReader(body)))}, nil
						}),
					})}
					if err := fetchAll(t.Context(), client, "POST", "shop.Cart/Add", nil); err != nil {
						t.Fatal(err)
					}
					n.Expect("v2", c.want)
				})
			})
		}
	}
}
