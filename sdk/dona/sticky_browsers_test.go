package dona_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/sdk/dona"
)

func TestMissingFilesWithStickyBrowsers(t *testing.T) {
	const browser = "User-Agent: Mozilla/5.0"
	synctest.Test(t, func(t *testing.T) {
		s := newSampledSite(t, monitoredCanary(100), false, buildOf("v1"), buildOf("v2"))
		var err error
		s.ingress, err = s.Client.Ingress(dona.IngressConfig{Service: "checkout", StickyBrowsers: true, Transport: s.Transport()})
		systest.Must(t, err)

		// A page from before the rollout is no evidence against the canary.
		c := s.client("192.0.2.1:1")
		c.expectMiss("omitted", "/app-v1.js", fromPage, browser)

		// The canary's own page is, although stable has the file.
		c.get("/", asPage, browser)
		c.expectMiss("counted", "/app-v1.js", fromPage, browser)

		time.Sleep(time.Minute)
		c.expectMiss("omitted", "/app-v1.js", fromPage, browser)
		if body := c.response.Body.String(); body != "file" {
			t.Errorf("an older tab got %q", body)
		}
		c.expectMiss("counted", "/in-no-build.js", fromPage, browser)
	})
}
