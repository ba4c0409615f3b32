package dona_test

import (
	"net/http"
	"testing"
	"testing/synctest"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// siteWithTwoTabs returns a visitor who has loaded a page of v1, and then one of the canary v2.
func siteWithTwoTabs(t *testing.T, stable, canary http.HandlerFunc) (*sampledSite, *siteClient) {
	site := newSampledSite(t, monitoredCanary(0), true, stable, canary)
	visitor := site.client("192.0.2.1:1")
	visitor.get("/", asPage)
	site.Publish(monitoredCanary(100))
	visitor.get("/", asPage)
	return site, visitor
}

func (c *siteClient) expectStatus(want int, path string, headers ...string) {
	c.site.t.Helper()
	c.get(path, headers...)
	if c.response.Code != want {
		c.site.t.Errorf("%s with %q: got %d, want %d", path, headers, c.response.Code, want)
	}
}

func TestStandbyIsSearchedOnlyForStaticFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		everything := func(http.ResponseWriter, *http.Request) {}
		site, visitor := siteWithTwoTabs(t, everything, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/" {
				http.NotFound(w, r)
			}
		})
		visitor.expectStatus(http.StatusOK, "/users", fromPage) // v1 is still stable
		site.Publish(monitoredCanary(0))
		oldPage := site.client("192.0.2.2:1")
		oldPage.get("/", asPage)

		nextRollout := promotedWithStandby()
		nextRollout.Weights = []*donav1.VariantWeight{{Variant: "v3", UnderAnalysis: true}, {Variant: "v2", Weight: 100}}
		nextRollout.LastResort = &donav1.LastResort{Variants: []string{"v1"}}
		for _, snapshot := range []*donav1.ConfigSnapshot{promotedWithStandby(), nextRollout} {
			site.Publish(snapshot)
			visitor.expectStatus(http.StatusNotFound, "/users", fromPage)
			visitor.expectStatus(http.StatusNotFound, "/users.json")
			visitor.expectStatus(http.StatusOK, "/app.js", fromPage)
			visitor.expectStatus(http.StatusOK, "/logo.png", fromPage)
			oldPage.expectStatus(http.StatusOK, "/users", fromPage)
		}
	})
}
