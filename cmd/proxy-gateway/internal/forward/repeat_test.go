package forward_test

import (
	"bufio"
	"bytes"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/forward"
	"github.com/dodona-project/dodona/internal/testing/proxytest"
)

// rotatingEndpoint fails two of three connections, with a response or by hanging up.
func rotatingEndpoint(t *testing.T, failure string) *proxytest.Server {
	var connections atomic.Int64
	return proxytest.Start(t, proxytest.Options{Protocol: httpProxy, Talk: func(c net.Conn) {
		if _, err := http.ReadRequest(bufio.NewReader(c)); err != nil {
			return
		}
		response := "HTTP/1.1 200 OK"
		if connections.Add(1)%3 != 0 {
			response = failure
		}
		if response != "" {
			_, _ = io.WriteString(c, response+"\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
		}
	}})
}

func TestSingleEndpointIsRetried(t *testing.T) {
	for name, c := range map[string]struct {
		request, failure      string
		retries               int
		wantStatus, wantDials int
	}{
		"a tunnel that is dropped":  {connectShop, "", 2, 200, 3},
		"a tunnel that is rejected": {connectShop, "HTTP/1.1 503 No", 2, 200, 3},
		"a GET":                     {getShop, "HTTP/1.1 502 No", 2, 200, 3},
		"within the retries":        {connectShop, "", 1, 502, 2},
		"without retries":           {connectShop, "", -1, 502, 1},
		"a POST that was sent":      {postShop, "", 2, 502, 1},
		"a rejected login":          {connectShop, "HTTP/1.1 407 No", 2, 502, 1},
		"a denied target":           {connectShop, "HTTP/1.1 403 No", 2, 502, 1},
		"the proxy's timeout":       {getShop, "HTTP/1.1 504 No", 2, 504, 1},
		"a ban":                     {getShop, "HTTP/1.1 418 No", 2, 418, 1},
	} {
		t.Run(name, func(t *testing.T) {
			endpoint := rotatingEndpoint(t, c.failure)
			r := through(t, endpoint)
			r.BanStatuses = []uint32{418}
			g := start(t, func(o *forward.Options) {
				unhurried(o)
				o.Limits.Retries = c.retries
			}, r)
			conn := g.dial()
			method, _, _ := strings.Cut(c.request, " ")
			got := talk(t, conn, bufio.NewReader(conn), method, c.request)
			if got.status != c.wantStatus || endpoint.Accepted() != c.wantDials {
				t.Errorf("got %d after %d connections, want %d after %d", got.status, endpoint.Accepted(), c.wantStatus, c.wantDials)
			}
		})
	}
}

func TestRepeatedFailuresDoNotBlameTheEndpoint(t *testing.T) {
	r := through(t, rotatingEndpoint(t, "HTTP/1.1 502 No"))
	p := &mockPool{rule: r, gateway: start(t, unhurried, r)}
	if got := p.repeat(20, getShop); got[""] > 0 || len(p.blamed()) > 0 {
		t.Errorf("responses %v, blamed %v", got, p.blamed())
	}
}

func TestRefusalForCapacityNamesTheSetting(t *testing.T) {
	var log bytes.Buffer
	p := startMocks(t, 1, func(o *forward.Options, r *rule) {
		o.Log, r.proxies[0].capacity = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn})), 0
	})
	p.do(getShop)
	if got := p.do(getShop); !strings.Contains(got.body, "--capacity") || strings.Count(log.String(), "capacityPerProxy") != 1 {
		t.Errorf("got the response %q and the log %q", got.body, &log)
	}
}
