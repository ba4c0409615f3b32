//go:build unix

package proxy_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/shipcheck"
)

const shipAgent = "User-Agent: " + shipcheck.UserAgent

func TestTheLastRequestOfShipIsNotCounted(t *testing.T) {
	c, p := proxyTo(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/" {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}, "--sticky")
	for range 11 {
		equal(t, "the maintenance page", p.get("/", shipAgent), "503 ")
	}
	equal(t, "a visitor behind another server", p.get("/open", shipAgent, "X-Forwarded-For: 192.0.2.1"), "200 ")
	equal(t, "a visitor", p.get("/open"), "200 ")
	c.awaitStats(2, 0)
}

func TestShipRecognizesTheResponseWithoutAnEndpoint(t *testing.T) {
	p := startCluster(t, nil).launch("--service", "web")
	body, isUnavailable := strings.CutPrefix(p.get("/", shipAgent), "503 ")
	if !isUnavailable || !shipcheck.IsFromProxy(body) {
		t.Errorf("got %q", body)
	}
}
