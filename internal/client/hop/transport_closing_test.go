package hop_test

import (
	"bufio"
	"bytes"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/dodona-project/dodona/internal/client/hop"
	"github.com/dodona-project/dodona/internal/testing/donatest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// eachClient runs test with the default transports of Transport and Ingress. post returns the
// status, or 0 for an error.
func eachClient(t *testing.T, address string, test func(t *testing.T, post func(body io.Reader) int)) {
	endpoint := &donav1.Endpoint{Id: "a", Address: address, Variant: "v1", Region: "eu", LbWeight: 100}
	snapshot := &donav1.ConfigSnapshot{Service: "checkout", Version: 1, Endpoints: []*donav1.Endpoint{endpoint}}
	c := donatest.NewRealTimeNetwork(t, snapshot, dona.WithCaller("edge", "eu")).Client
	t.Run("transport", func(t *testing.T) {
		client := &http.Client{Transport: c.Transport(dona.TransportConfig{})}
		defer client.CloseIdleConnections()
		test(t, func(body io.Reader) int {
			resp, err := client.Post("http://checkout/", "text/plain", body)
			if err == nil {
				defer func() { _ = resp.Body.Close() }()
				_, err = io.Copy(io.Discard, resp.Body)
			}
			if err != nil {
				t.Log(err)
				return 0
			}
			return resp.StatusCode
		})
	})
	t.Run("ingress", func(t *testing.T) {
		i, err := c.Ingress(dona.IngressConfig{Service: "checkout"})
		if err != nil {
			t.Fatal(err)
		}
		test(t, func(body io.Reader) int {
			w, result := httptest.NewRecorder(), dona.IngressResult{}
			if i.Forward(w, httptest.NewRequest(http.MethodPost, "/", body), &result); result.Err != nil {
				t.Log(result.Err)
				return 0
			}
			return w.Code
		})
	})
}

// closingServer sends one response on each connection, and closes it without notice.
func closingServer(t *testing.T, respond func(*http.Request) string) string {
	hop.SuspendTrials(t) // a stall before the close would pass one
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			if r, err := http.ReadRequest(bufio.NewReader(conn)); err == nil {
				_, _ = io.WriteString(conn, respond(r))
			}
			runtime.Gosched()
			_ = conn.Close()
		}
	}()
	return l.Addr().String()
}

func TestEndpointClosesWithoutNotice(t *testing.T) {
	var delivered atomic.Int32
	address := closingServer(t, func(r *http.Request) string {
		_, _ = io.Copy(io.Discard, r.Body)
		delivered.Add(1)
		return "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
	})
	eachClient(t, address, func(t *testing.T, post func(io.Reader) int) {
		for range 300 {
			if status := post(strings.NewReader("order")); status != http.StatusOK {
				t.Fatalf("status %d", status)
			}
		}
		if n := delivered.Swap(0); n != 300 {
			t.Errorf("%d deliveries, want 300", n)
		}
	})
}

func TestEarlyResponseToAnUpload(t *testing.T) {
	for name, rest := range map[string]string{"sized": "Content-Length: 2\r\n\r\nno", "until close": "\r\nno"} {
		t.Run(name, func(t *testing.T) {
			address := closingServer(t, func(*http.Request) string { return "HTTP/1.1 401 Unauthorized\r\n" + rest })
			eachClient(t, address, func(t *testing.T, post func(io.Reader) int) {
				body := make([]byte, 5<<20)
				for range 30 {
					if status := post(bytes.NewReader(body)); status != http.StatusUnauthorized {
						t.Fatalf("status %d", status)
					}
				}
			})
		})
	}
}

func TestPostsShareConnectionsAfterATrial(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	var last atomic.Value
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if last.Swap(r.RemoteAddr) == r.RemoteAddr && !r.Close {
			w.WriteHeader(http.StatusAlreadyReported)
		}
	}))
	defer s.Close()
	eachClient(t, s.Listener.Addr().String(), func(t *testing.T, post func(io.Reader) int) {
		donatest.Until(t, "a connection is reused", func() bool { return post(strings.NewReader("order")) == http.StatusAlreadyReported })
	})
}
