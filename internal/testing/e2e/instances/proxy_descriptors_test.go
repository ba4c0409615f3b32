//go:build linux

package instances

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// Every gate decides by the reported failures, so a proxy's own shortage must not be among them.
func TestProxyWithoutDescriptorsReportsNoFailure(t *testing.T) {
	s := newSandbox(t)
	s.StartMTLSHost("web", "edge")
	app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Connection", "close") }))
	defer app.Close()
	s.Background("v1", "dona register web --identity id-web --variant v1 --address %s", app.Listener.Addr()).WaitForOutput("endpoint registered")
	front := s.Address()
	s.Background("proxy", "sh -c 'ulimit -n 64; exec dona proxy --identity id-edge --service web --listen %s'", front)

	client := &http.Client{Transport: &http.Transport{}} // keeps its connection
	defer client.CloseIdleConnections()
	var served uint64
	get := func() bool {
		resp, err := client.Get("http://" + front)
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		_, err = io.Copy(io.Discard, resp.Body)
		s.Must(err)
		if resp.StatusCode == http.StatusOK {
			served++
		}
		return resp.StatusCode == http.StatusOK
	}
	systest.Until(s, "the proxy", get)

	// One connection at a time, because the last free descriptor fails differently from none.
	var idle []net.Conn
	for failed := 0; failed < 10; {
		conn, err := net.Dial("tcp", front)
		s.Must(err)
		if idle = append(idle, conn); len(idle) > 120 {
			t.Fatal("the proxy did not run out of descriptors")
		}
		if !get() {
			failed++
		}
	}
	for _, conn := range idle {
		s.Must(conn.Close())
	}
	systest.Until(s, "the proxy to recover", get)
	systest.Until(s, "the reports", func() bool {
		stats := s.WebStatus().GetStats()
		return len(stats) == 1 && stats[0].Requests-stats[0].Errors >= served
	})
	if stats := s.WebStatus().GetStats()[0]; stats.Errors > 0 {
		t.Errorf("the endpoint was blamed: %v", stats)
	}
}
