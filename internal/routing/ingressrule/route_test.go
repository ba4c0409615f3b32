package ingressrule_test

import (
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/routing/ingressrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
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
		if got := ingressrule.MatchRoute(routes, method, path); got != want {
			t.Errorf("%s: got %q, want %q", request, got, want)
		}
	}
	if n := testing.AllocsPerRun(10, func() { ingressrule.MatchRoute(routes, "GET", "/cart/items/1/") }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
