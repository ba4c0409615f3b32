package dona_test

import (
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/dodona-project/dodona/internal/testing/donatest"
	"github.com/dodona-project/dodona/sdk/dona"
)

// readErrorFirst returns the error of net/http's reading goroutine, which net/http itself
// does only if the caller is slow to be scheduled.
type readErrorFirst struct{ http.RoundTripper }

func (r readErrorFirst) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := r.RoundTripper.RoundTrip(req)
	if err != nil {
		err = &net.OpError{Op: "read", Net: "tcp", Err: net.ErrClosed}
	}
	return resp, err
}

func TestClosedConnectionDoesNotHideInvalidRequest(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(*http.Request)
		want    string // empty if the endpoint is at fault
	}{
		"valid":             {func(*http.Request) {}, ""},
		"unknown length":    {func(r *http.Request) { r.ContentLength = 0 }, ""},
		"chunked":           {func(r *http.Request) { r.ContentLength, r.TransferEncoding = 5, []string{"chunked"} }, ""},
		"short body":        {func(r *http.Request) { r.ContentLength = 5 }, "ContentLength=5 with Body length 3"},
		"long body":         {func(r *http.Request) { r.ContentLength = 2 }, "ContentLength=2 with Body length 3"},
		"missing body":      {func(r *http.Request) { r.Body = nil }, "with nil Body"},
		"control character": {func(r *http.Request) { r.URL.RawQuery = "\n" }, "control character"},
		"invalid trailer":   {func(r *http.Request) { r.ContentLength, r.Trailer = -1, http.Header{"Trailer": nil} }, "invalid Trailer key"},
	} {
		for kind, body := range map[string]io.Reader{"buffer": strings.NewReader("abc"), "stream": io.MultiReader(strings.NewReader("abc"))} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					n := donatest.NewNetwork(t, donatest.Canary(1))
					client := scriptedClient(t, n, dona.TransportConfig{}, "canary-0:80")
					client.Transport = n.Client.Transport(dona.TransportConfig{Base: readErrorFirst{n.Transport()}})
					req, _ := http.NewRequestWithContext(t.Context(), "POST", "http://checkout/crash", body)
					req.ContentLength = 3
					c.prepare(req)
					resp, err := client.Transport.RoundTrip(req)
					if err == nil {
						_ = resp.Body.Close()
						t.Fatal("the request succeeded")
					}
					if errors.As(err, new(*dona.RequestError)) != (c.want != "") || !strings.Contains(err.Error(), c.want) {
						t.Errorf("unexpected error: %v", err)
					}
					if c.want == "" {
						n.Expect("v2", "failed unreachable 0s")
					} else {
						n.Expect("v2", "")
					}
				})
			})
		}
	}
}
