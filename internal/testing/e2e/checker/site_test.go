package checker

import (
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// Only the probe knows that a 502 is a failure of the site, so the checker must pass that on.
func TestCheckerReportsSiteFailures(t *testing.T) {
	systest.Long(t)
	p := startPool(t)
	c := p.startChecker("paris")
	var blocked atomic.Bool
	working := systest.Serve(t, func(http.ResponseWriter, *http.Request) {})
	failing := systest.Serve(t, func(w http.ResponseWriter, _ *http.Request) {
		if blocked.Load() {
			w.WriteHeader(http.StatusBadGateway)
		}
	})
	p.publishDocument(fmt.Sprintf(`
cluster: {id: c1}
upstreams: [{name: dc, protocol: http, allowAddresses: [loopback], check: {basic: false}, source: {type: static, proxies: ["http://%s", "http://%s"]}}]
routings: [{name: all, upstreams: [{name: dc}], check: {url: "http://site.example/", interval: 1s}}]`, working, failing))
	systest.Until(t, "readiness", c.ready)
	p.await(2, "AVAILABLE")
	blocked.Store(true)
	systest.Until(t, "a denied site", func() bool {
		return slices.ContainsFunc(p.proxies("AVAILABLE"), func(s *controlplanev1.ProxyStatus) bool {
			return slices.Equal(s.Proxy.DeniedSites, []string{"site.example"}) && len(s.Proxy.DeniedRoutings) == 0
		})
	})
	if !c.positive(`checks_total{result="failure"}`) {
		t.Error("the checker saw no failure")
	}
}
