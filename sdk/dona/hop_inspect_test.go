package dona_test

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/dodona-project/dodona/internal/client/hop/inspect"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func inspectedCanary(percent uint32) *donav1.ConfigSnapshot {
	s := monitoredCanary(percent)
	s.RouteWatch = &donav1.RouteWatch{Inspect: true}
	return s
}

func serveJSON(encoding string, body []byte) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Content-Encoding", encoding)
		_, _ = w.Write(body) // the client checks it
	}
}

// changedFields lets v1 respond to some requests, and then v2 to one. It returns the reported fields.
func (s *sampledSite) changedFields(request func(n int) *donav1.CallSample) (fields []string) {
	const stableResponses = 4
	for n := range stableResponses {
		request(n)
	}
	s.Publish(inspectedCanary(100))
	for _, seen := range request(stableResponses).GetShapes() {
		fields = append(fields, seen.GetChange().GetField())
	}
	return fields
}

func TestReportsHaveNoValueOrPrivateKey(t *testing.T) {
	const document = `{"id":1,"name":"quokka","quokka":1,"quokka@example.com":1,"score":{"quokka":1},"items":[{"id":1,"quokka":1}]}`
	for name, c := range map[string]struct {
		address, header string // N is the number of the request
		named           bool
	}{
		"a visitor that gets its cookie": {"192.0.2.1:1", "Accept: */*", false},
		"a visitor that moves":           {"192.0.2.N:1", "User: ann", false},
		"one token on several machines":  {"192.0.2.N:1", "Authorization: Bearer quokka", false},
		"renewed tokens":                 {"192.0.2.1:1", "Authorization: Bearer quokkaN", false},
		"several users":                  {"192.0.2.N:1", "Authorization: Bearer N", true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				changed := strings.ReplaceAll(document, ":1", ":true")
				s := newSampledSite(t, inspectedCanary(0), true, serveJSON("", []byte(document)), serveJSON("", []byte(changed)))
				client := s.client("")
				fields := s.changedFields(func(n int) *donav1.CallSample {
					numbered := strings.NewReplacer("N", fmt.Sprint(n))
					client.address = numbered.Replace(c.address)
					return client.get("/me", numbered.Replace(c.header))
				})
				reports := fmt.Sprint(s.Batches())
				if len(fields) != 6 || strings.Contains(reports, "quokka") != c.named || strings.Contains(reports, "score.quokka") {
					t.Errorf("the changed fields are %q", fields)
				}
			})
		})
	}
}

func TestLaterPagesAreComparedApartFromTheFirst(t *testing.T) {
	for _, queries := range [][2]string{{"page=1", "page=2"}, {"_page=1", "_page=3"}, {"limit=20&offset=0", "limit=20&offset=20"}} {
		synctest.Test(t, func(t *testing.T) {
			first, later := queries[0], queries[1]
			full, empty := serveJSON("", []byte(`{"items":[1]}`)), serveJSON("", []byte(`{"items":[]}`))
			s := newSampledSite(t, inspectedCanary(0), false, full, func(w http.ResponseWriter, r *http.Request) {
				map[string]http.HandlerFunc{first: full, later: empty}[r.URL.RawQuery](w, r)
			})
			client := s.client("192.0.2.1:1")
			fields := s.changedFields(func(int) *donav1.CallSample {
				client.get("/orders?" + first)
				return client.get("/orders?" + later)
			})
			if strings.Join(fields, " ") != "items[]" {
				t.Errorf("%s: the changed fields are %q", later, fields)
			}
		})
	}
}

func gzipped(t *testing.T, text string) []byte {
	var compressed bytes.Buffer
	w := gzip.NewWriter(&compressed)
	_, err := io.WriteString(w, text)
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	return compressed.Bytes()
}

func TestInspectedBodiesPassUnchanged(t *testing.T) {
	plain := func(_ *testing.T, text string) []byte { return []byte(text) }
	padding := func(n int) string { return `"` + strings.Repeat("x", n) + `"` }
	for name, c := range map[string]struct {
		encoding string
		encode   func(*testing.T, string) []byte
		middle   string
		want     string
	}{
		"small":            {"", plain, "1", "first last"},
		"huge":             {"", plain, padding(4 << 20), "first"},
		"deep":             {"", plain, strings.Repeat("[", 5000) + strings.Repeat("]", 5000), "first last"},
		"too deep to read": {"", plain, strings.Repeat("[", 1<<20) + strings.Repeat("]", 1<<20), ""},
		"gzip":             {"gzip", gzipped, padding(inspect.MaxPrefix / 2), "first last"},
		"gzip bomb":        {"gzip", gzipped, padding(32 << 20), "first"},
		"corrupt gzip":     {"gzip", plain, "1", ""},
		"Brotli":           {"br", plain, "1", ""},
	} {
		t.Run(name, func(t *testing.T) {
			before := c.encode(t, `{"first":1,"content":`+c.middle+`,"last":1}`)
			after := c.encode(t, `{"first":"1","content":`+c.middle+`,"last":"1"}`)
			synctest.Test(t, func(t *testing.T) {
				s := newSampledSite(t, inspectedCanary(0), false, serveJSON(c.encoding, before), serveJSON(c.encoding, after))
				client := s.client("192.0.2.1:1")
				fields := s.changedFields(func(int) *donav1.CallSample { return client.get("/export", "Accept-Encoding: br, gzip") })
				if got := strings.Join(fields, " "); got != c.want {
					t.Errorf("the changed fields are %q, want %q", got, c.want)
				}
				if !bytes.Equal(client.response.Body.Bytes(), after) || client.response.Header().Get("Content-Encoding") != c.encoding {
					t.Errorf("the client got %d other bytes, with %v", client.response.Body.Len(), client.response.Header())
				}
			})
		})
	}
}

// A flushSignal sends what a response has so far, whenever that is flushed.
type flushSignal struct {
	*httptest.ResponseRecorder
	flushed chan string
}

func (w flushSignal) Flush() { w.flushed <- w.Body.String() }

func TestInspectedStreamIsNotDelayed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parts := make(chan string)
		stream := func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			for part := range parts {
				_, _ = io.WriteString(w, part) // the client checks it
				w.(http.Flusher).Flush()
			}
		}
		s := newSampledSite(t, inspectedCanary(100), false, stream, stream)
		w := flushSignal{httptest.NewRecorder(), make(chan string, 100)}
		go s.ingress.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/events", nil))
		defer close(parts)
		sent, received := "", ""
		for _, part := range []string{`[{"id"`, `:1}`, strings.Repeat(`,{"id":2}`, inspect.MaxPrefix/8), `]`} {
			parts <- part
			sent += part
			synctest.Wait()
			for len(w.flushed) > 0 {
				received = <-w.flushed
			}
			if received != sent {
				t.Fatalf("the client has %d of %d bytes", len(received), len(sent))
			}
		}
	})
}
