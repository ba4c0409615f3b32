package api_test

import (
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestUpstreamTimeoutSetting(t *testing.T) {
	applyOnBothStores(t, func(t *testing.T, g gitops, _ *hookedStore) {
		exports := func(text string, want bool) {
			t.Helper()
			if got := g.export(); strings.Contains(got, text) != want {
				t.Errorf("export contains %q: want %t, got:\n%s", text, want, got)
			}
		}
		g.registerAutomatic("web")
		exports("upstream_timeout", false)
		g.expectUnchanged(g.export(), withPrune)
		g.apply("service: web\npolicy: {upstream_timeout: 2m}")
		g.expectUnchanged("service: web\nrollout: {auto: true}", withPrune)
		exports("upstream_timeout: 2m", true)

		g.expectProblems(serviceFile("service: web\npolicy: {upstream_timeout: 25h}"), "upstream_timeout")
		_, err := g.client.SetServicePolicy(ctx(t), &donav1.SetServicePolicyRequest{Service: "web", UpstreamTimeoutMs: new(uint32(1 << 31))})
		refused(t, "a timeout of weeks", err, codes.InvalidArgument, "upstream_timeout_ms")
		_, err = g.client.SetServicePolicy(ctx(t), &donav1.SetServicePolicyRequest{Service: "web", UpstreamTimeoutMs: new(uint32(0))})
		fatal(t, err)
		exports("upstream_timeout", false)
	})
}
