package dona_test

import (
	"net/http"
	"testing"
	"testing/synctest"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestAnOriginIsRememberedOnlyFromTwoClients(t *testing.T) {
	const frontend = "https://app.example.com"
	allowAny := func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Access-Control-Allow-Origin", r.Header.Get("Origin"))
	}
	for second, want := range map[string]string{frontend: frontend, "https://stranger.example": ""} {
		synctest.Test(t, func(t *testing.T) {
			snapshot := monitoredCanary(0)
			snapshot.Rehearsal = &donav1.RehearsalSettings{CanaryVariant: "v2", StableVariant: "v1"}
			s := newSampledSite(t, snapshot, false, allowAny, allowAny)
			s.client("192.0.2.1:1").get("/items", "Origin: "+frontend)
			s.client("198.51.100.1:1").get("/items", "Origin: "+second)
			origins := map[string]string{}
			for _, batch := range s.Batches() {
				for _, report := range batch.Rehearsals {
					for _, page := range report.Pages {
						origins[page.Url] = page.CorsOrigin
					}
				}
			}
			if got, found := origins["http://example.com/items"]; !found || got != want {
				t.Errorf("after a request from %s, the origins are %q, want %q", second, origins, want)
			}
		})
	}
}
