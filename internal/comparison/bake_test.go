package comparison

import (
	"strconv"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func TestWhatATurnProves(t *testing.T) {
	type response struct {
		visitor uint32
		status  int
	}
	for name, c := range map[string]struct {
		status              int // for visitors 1 to 3, before the turn
		onFallback, andThen response
		ends, proven        bool
	}{
		"a fault":                    {500, response{4, 200}, response{1, 500}, true, true},
		"a route that gets its name": {500, response{4, 200}, response{5, 500}, true, true},
		"a lost handler":             {404, response{1, 200}, response{1, 404}, true, true},
		"a broken checkout":          {500, response{4, 303}, response{1, 500}, true, true},
		"a checkout after an outage": {500, response{4, 303}, response{1, 303}, true, false},
		"a typo after an outage":     {500, response{4, 200}, response{1, 422}, true, false},
		"a deleted record":           {404, response{4, 200}, response{1, 404}, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			b := Bake{&statev1.BakeEvidence{Comparison: NewRecorder(nil).ComparisonState}}
			now := time.Unix(1e9, 0)
			send := func(onVariant bool, r response) {
				now = now.Add(20 * time.Second)
				sample := &donav1.CallSample{Visitor: r.visitor, WorksOnStable: true}
				if r.status == 303 {
					sample.Redirect = classify.ToOtherSite
				}
				b.Add(Call{Canary: onVariant, Count: 1, Route: "POST /orders/*", Code: strconv.Itoa(r.status), Symptom: classify.Status(r.status), Sample: sample}, now)
			}
			for n := range uint32(provingFailures) {
				send(true, response{1 + n%3, c.status})
			}
			if b.StartTurn(now).Detail == "" {
				t.Fatal("no turn began")
			}
			send(false, c.onFallback)
			if result := b.TurnResult(now); (result != "") != c.ends {
				t.Errorf("the turn's result is %q", result)
			}
			b.EndTurn(now)
			send(true, c.andThen)
			if fault := b.ProvenFault(); (fault.Detail != "") != c.proven {
				t.Errorf("the fault is %q", fault.Detail)
			}
		})
	}
}

func TestBakeNamesOnlyRoutesWithManyVisitors(t *testing.T) {
	const route = "POST /cart"
	private := classify.PrivateRoute("POST", classify.Hash(route))
	for visitors, want := range map[uint32]string{1: private, namedVisitors - 1: private, namedVisitors: route} {
		b := Bake{&statev1.BakeEvidence{Comparison: NewRecorder(nil).ComparisonState}}
		now := time.Unix(1e9, 0)
		for n := range uint32(40) {
			now = now.Add(20 * time.Second)
			sample := &donav1.CallSample{Visitor: 1 + n%visitors, WorksOnStable: true}
			b.Add(Call{Canary: true, Count: 1, Route: route, Code: "500", Symptom: classify.Failure, Sample: sample}, now)
		}
		if got := b.FailingRoute(); got != want {
			t.Errorf("with %d visitors, the failing route is %q, want %q", visitors, got, want)
		}
	}
}
