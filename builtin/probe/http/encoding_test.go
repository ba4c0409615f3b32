package http

import (
	"bytes"
	"compress/gzip"
	"net/http"
	"net/http/httptest"
	"testing"

	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

func TestExpectBodyInACompressedResponse(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Encoding", r.URL.Path[1:])
		z := gzip.NewWriter(w)
		_, _ = z.Write(append(bytes.Repeat([]byte("status "), 100), "healthy"...))
		_ = z.Close()
	}))
	defer server.Close()
	for _, c := range [][3]string{{"/gzip", "healthy", "RESULT_SUCCESS"}, {"/gzip", "ready", "RESULT_FAILURE"}, {"/br", "healthy", "RESULT_INCONCLUSIVE"}} {
		config := Config{Path: c[0], ExpectBody: c[1]}
		config.Allow = []string{"loopback"}
		if got := (Probe{}).CheckWith(t.Context(), config, &pluginv1.CheckRequest{EndpointAddress: server.Listener.Addr().String()}); got.Result.String() != c[2] {
			t.Errorf("%q: %v", c, got)
		}
	}
}
