package comparison

import (
	"testing"

	"github.com/dodona-project/dodona/internal/evidence/classify"
)

func TestUsualErrorsDoNotHideARemovedRoute(t *testing.T) {
	// The clients of each variant for which a route works, and for which it is missing.
	type route struct {
		name                                                   string
		stableWorks, stableMissing, canaryWorks, canaryMissing int
	}
	for name, c := range map[string]struct {
		other route
		want  string
	}{
		"dead links":             {route{"GET /products/*", 100, 4, 7, 2}, "not-found:GET /cart"},
		"a second removed route": {route{"GET /offers", 50, 0, 0, 3}, "not-found"},
		"new errors elsewhere":   {route{"GET /products/*", 100, 0, 7, 2}, "not-found"},
		"far more dead links":    {route{"GET /products/*", 100, 4, 2, 7}, "not-found"},
	} {
		r := NewRecorder(nil)
		var client uint32
		visit := func(n int, route string, canary bool, s classify.Symptom) {
			for range n {
				client++
				one := call(client, route, s)
				one.Canary = canary
				r.Add([]Call{one}, start)
			}
		}
		scanned := route{"GET /*", 0, 20, 0, 10}
		for _, page := range []route{{"GET /", 200, 0, 10, 0}, {"GET /cart", 50, 0, 0, 3}, scanned, c.other} {
			visit(page.stableWorks, page.name, false, classify.None)
			visit(page.stableMissing, page.name, false, classify.NotFound)
			visit(page.canaryWorks, page.name, true, classify.None)
			visit(page.canaryMissing, page.name, true, classify.NotFound)
		}
		if a := Assess(r.Summary(start), 50, "v1"); a.Concern != Proven || a.Difference != c.want {
			t.Errorf("%s: got concern %d for %q, want a proof of %q", name, a.Concern, a.Difference, c.want)
		}
	}
}
