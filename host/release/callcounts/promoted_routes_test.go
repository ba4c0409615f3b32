package callcounts

import (
	"fmt"
	"strings"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func TestPromotedRoutesAreBoundedAndPrivate(t *testing.T) {
	release := &statev1.ReleaseOutcomes{Variant: "v2", Earlier: []string{"v1"}}
	call := func(route, code string, visitor uint32) {
		sample := &donav1.CallSample{Route: route, Visitor: visitor}
		countPromotedRoutes(release, []*donav1.CallOutcome{{Variant: "v2", Code: code, Success: code != "500", Sample: sample}})
	}
	for visitor := range uint32(namingClients) {
		call("GET /board", "200", visitor+1)
	}
	call("POST /secret-link", "500", 1)
	for i := range 1000 {
		call(fmt.Sprintf("GET /scan%d.php", i), "404", 9)
	}
	routes := describePromotedRoutes(release)
	if len(routes) != 2 || !strings.HasPrefix(routes[0].Route, "POST /#") || routes[1].Route != "GET /board" {
		t.Errorf("got %v", routes)
	}
	if stored := release.PromotedRoutes; len(stored.Routes) > countedRoutes || strings.Contains(stored.String(), "secret") {
		t.Errorf("stored %v", stored)
	}
}
