package ingress_test

import (
	"strings"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/ingress"
)

func TestMatchRoute(t *testing.T) {
	routes := []*donav1.Route{
		{Name: "pay", PathPrefix: "/cart", Method: "POST"}, {Name: "cart", PathPrefix: "/cart"},
		{Name: "items", PathPrefix: "/cart/items"}, {Name: "reads", PathPrefix: "/", Method: "GET"},
	}
	for request, want := range map[string]string{
		"POST /cart": "pay", "POST /cart/": "pay", "GET /cart/1": "cart", "POST /cart/items/1": "items",
		"PUT //cart/./items": "items", "PUT /cart/../x": "", "POST /carts": "", "GET /carts": "reads", "GET /": "reads", "GET *": "",
	} {
		method, path, _ := strings.Cut(request, " ")
		if got := ingress.MatchRoute(routes, method, path); got != want {
			t.Errorf("%s: got %q, want %q", request, got, want)
		}
	}
	if n := testing.AllocsPerRun(10, func() { ingress.MatchRoute(routes, "GET", "/cart/items/1/") }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
