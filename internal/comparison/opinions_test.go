package comparison

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestPairsProveDeterministicFaults(t *testing.T) {
	differs := func(route string, n uint64) *donav1.RouteOpinions {
		return &donav1.RouteOpinions{Route: route, Differed: n, Code: "500"}
	}
	works := &donav1.RouteOpinions{Route: "GET /", Normal: 1}
	outage := &donav1.RouteOpinions{Route: "GET /", Agreed: 1, StableFailed: 1}
	for name, c := range map[string]struct {
		opinions   []*donav1.RouteOpinions
		concern    Concern
		difference string
	}{
		"every route":        {[]*donav1.RouteOpinions{differs("GET /a", 2), differs("GET /b", 3)}, Proven, "failure"},
		"one route":          {[]*donav1.RouteOpinions{works, differs("GET /a", 5)}, Proven, "failure:GET /a"},
		"the only route":     {[]*donav1.RouteOpinions{differs("GET /a", 5)}, Proven, "failure:GET /a"},
		"too few":            {[]*donav1.RouteOpinions{works, differs("GET /a", 4)}, Likely, "failure:GET /a"},
		"once":               {[]*donav1.RouteOpinions{works, differs("GET /a", 1)}, NoConcern, ""},
		"worked before":      {[]*donav1.RouteOpinions{works, differs("GET /", 50)}, NoConcern, ""},
		"worked later":       {[]*donav1.RouteOpinions{differs("GET /", 4), works, differs("GET /", 4)}, NoConcern, ""},
		"stable failed too":  {[]*donav1.RouteOpinions{outage, differs("GET /a", 9)}, Likely, "failure:GET /a"},
		"despite that, many": {[]*donav1.RouteOpinions{outage, differs("GET /a", 10)}, Proven, "failure:GET /a"},
	} {
		r := NewRecorder(nil)
		for _, o := range c.opinions {
			r.AddOpinions(o)
		}
		if a := Assess(r.Summary(time.Now()), 50, "v1"); a.Concern != c.concern || a.Difference != c.difference {
			t.Errorf("%s: got concern %d for %q, want %d for %q", name, a.Concern, a.Difference, c.concern, c.difference)
		}
	}
}

func TestLikelyPairsRepeatTheLastStep(t *testing.T) {
	r := NewRecorder(nil)
	r.AddOpinions(&donav1.RouteOpinions{Route: "GET /", Differed: 2, Code: "500"})
	if a := Assess(r.Summary(time.Now()), 100, "v1"); !a.NoControl {
		t.Errorf("got %+v", a)
	}
}

func TestPairsOfRandomFailuresRarelyProveAnything(t *testing.T) {
	const rollouts = 500
	random := rand.New(rand.NewPCG(1, 1))
	for _, rate := range []float64{0.02, 0.1, 0.3, 0.5, 0.8} {
		proven := 0
		for range rollouts {
			r := NewRecorder(nil)
			for range 200 {
				o := &donav1.RouteOpinions{Route: fmt.Sprint("GET /", random.IntN(1+random.IntN(40)))}
				switch {
				case random.Float64() >= rate:
					o.Normal = 1
				case random.Float64() >= rate:
					o.Differed, o.Code = 1, "500"
				default:
					o.Agreed, o.StableFailed = 1, 1
				}
				r.AddOpinions(o)
				if worstPairs(&donav1.Comparison{SecondOpinions: r.SecondOpinions}).concern == Proven {
					proven++
					break
				}
			}
		}
		if proven > rollouts/200 {
			t.Errorf("if both variants fail %v of the requests, %d of %d rollouts prove a fault", rate, proven, rollouts)
		}
	}
}

func TestOpinionsAreBounded(t *testing.T) {
	r := NewRecorder(nil)
	for i := range uint64(5000) {
		r.AddOpinions(&donav1.RouteOpinions{Route: fmt.Sprint("GET /", i), Normal: i % 2, Differed: 1 - i%2, Code: "404"})
	}
	r.AddOpinions(&donav1.RouteOpinions{Route: "GET /4999", Differed: 50, Code: "404"}) // it worked, after the limit was reached
	bounded := len(r.SecondOpinions) <= 1+maxSuspectRoutes && len(r.ServedRoutes) <= maxServedRoutes
	if concern := worstPairs(r.Summary(time.Now())).concern; !bounded || concern != NoConcern {
		t.Errorf("%d suspect routes, %d served routes, concern %d", len(r.SecondOpinions), len(r.ServedRoutes), concern)
	}
}
