package dona_test

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"reflect"
	"testing"

	"github.com/dodona-project/dodona/internal/protocol"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// defaultClient calls handler, which is the only endpoint of checkout, through the default transport.
func defaultClient(t *testing.T, handler http.HandlerFunc, opts ...dona.Option) (*http.Client, *fakeHost, *donav1.Endpoint) {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	h, e := startHost(t), instance("a", server.Listener.Addr().String(), "eu")
	h.publish(snapshotOf(1, e))
	c := dial(t, h.address, opts...)
	ready(t, c.Service("checkout"))
	client := &http.Client{Transport: c.Transport(dona.TransportConfig{})}
	t.Cleanup(client.CloseIdleConnections)
	return client, h, e
}

// The default transport gives such a request no context of its own.
func TestDefaultTransportClosesAStreamOutsideTheBoundary(t *testing.T) {
	left := make(chan struct{})
	client, h, e := defaultClient(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
		close(left)
	})
	resp, err := client.Get("http://checkout/")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	s := snapshotOf(2, e)
	s.Boundaries = &donav1.Boundaries{Caller: "america", ByRegion: map[string]string{"eu": "europe"}}
	h.publish(s)
	if _, err := io.ReadAll(resp.Body); !errors.Is(err, dona.ErrVariantWithdrawn) {
		t.Errorf("the stream ended with %v", err)
	}
	<-left
}

// The default transport copies the header only if it changes it.
func TestDefaultTransportKeepsTheCallersHeader(t *testing.T) {
	for unit, opts := range map[string][]dona.Option{"": nil, "user-1": {dona.WithUnitForwarding()}} {
		client, _, _ := defaultClient(t, func(_ http.ResponseWriter, r *http.Request) {
			if got := r.Header.Get(protocol.UnitHeader); got != unit {
				t.Errorf("the endpoint got the unit %q, want %q", got, unit)
			}
		}, opts...)
		req, err := http.NewRequestWithContext(dona.NewContext(t.Context(), dona.Request{Unit: unit}), http.MethodGet, "http://checkout/", nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set(protocol.UnitHeader, "copied")
		want := req.Header.Clone()
		resp, err := client.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
		if !reflect.DeepEqual(req.Header, want) {
			t.Errorf("the caller's header became %v", req.Header)
		}
	}
}
