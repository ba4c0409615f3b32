package comparison

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// play records requests for one route, a second apart. "a:v2:500" is one of the user a.
func play(r Recorder, route, script string) {
	for i, step := range strings.Fields(script) {
		parts := strings.Split(step, ":")
		user, code := classify.Hash(parts[0]), parts[2]
		one := call(user, route, classify.Code(code))
		one.Canary, one.Code, one.Sample = parts[1] == "v2", code, &donav1.CallSample{Visitor: user}
		r.Add([]Call{one}, start.Add(time.Duration(i)*time.Second))
	}
}

func TestRoutesThatOnlyFail(t *testing.T) {
	times := func(n int, steps string) string { return strings.Repeat(steps+" ", n) }
	for name, c := range map[string]struct {
		script string
		want   Concern
	}{
		"a lost route":                  {"a:v1:200 " + times(5, "a:v2:404"), Proven},
		"its control comes later":       {times(5, "a:v2:404") + "a:v1:200", Proven},
		"it never worked":               {times(9, "a:v2:500"), NoConcern},
		"it worked once on the canary":  {"a:v1:200 b:v2:200 " + times(5, "a:v2:500"), NoConcern},
		"three server errors":           {"a:v1:200 " + times(3, "a:v2:500"), Likely},
		"perhaps a brief outage":        {"a:v1:200 " + times(9, "a:v2:500"), Likely},
		"stable works meanwhile":        {"a:v1:200 " + times(5, "a:v2:500 b:v1:200"), Proven},
		"a cold start":                  {"a:v1:200 " + times(5, "a:v2:503 b:v1:200"), Likely},
		"one error on stable":           {"b:v1:200 " + times(5, "a:v2:500") + "a:v1:503", Likely},
		"stable fails alike":            {"a:v1:200 " + times(5, "a:v2:500 b:v1:500"), NoConcern},
		"stable rejects a bot":          {"a:v1:200 " + times(3, "c:v1:403") + times(5, "a:v2:500"), Likely},
		"perhaps a broken client":       {times(9, "a:v2:500 b:v1:200"), Likely},
		"a broken client":               {times(9, "a:v2:500 b:v1:200") + times(5, "a:v1:500 b:v1:200"), NoConcern},
		"a forgotten password":          {"a:v1:200 b:v1:200 b:v2:401 " + times(20, "a:v2:401"), Possible},
		"an invalid form":               {times(5, "a:v1:200") + times(20, "a:v2:422"), Possible},
		"three bad requests":            {times(5, "a:v1:200") + times(3, "a:v2:400"), Possible},
		"two users' form mistakes":      {times(3, "a:v1:200 b:v1:200") + times(2, "a:v2:400 b:v2:400"), NoConcern},
		"five bad requests and a draw":  {times(5, "a:v1:200") + times(3, "a:v2:400") + "a:v1:200 " + times(2, "a:v2:400"), Possible},
		"five bad requests":             {times(5, "a:v1:200") + times(5, "a:v2:400"), Possible},
		"an invalid form with 400":      {times(5, "a:v1:200") + times(20, "a:v2:400"), Possible},
		"six bad requests of two users": {times(3, "a:v1:200 b:v1:200") + times(5, "a:v2:400") + "b:v2:400", Proven},
		"stable has bad requests too":   {"c:v1:400 " + times(3, "a:v1:200 b:v1:200") + times(9, "a:v2:400") + "b:v2:400", Possible},
		"bad requests of a new client":  {times(5, "b:v1:200") + times(9, "a:v2:400"), Possible},
		"a broken login, despite a bot": {"a:v1:200 b:v1:200 " + times(50, "c:v1:401") + times(3, "a:v2:401 b:v2:401"), Proven},
	} {
		r := NewRecorder(nil)
		play(r, "POST /save", c.script)
		if summary := r.Summary(start); certainFault(summary).concern != c.want {
			t.Errorf("%s: got concern %d, want %d: %v", name, certainFault(summary).concern, c.want, summary.FailedRoutes)
		}
	}
}

func TestCrawlersDoNotDisplaceAFailedRoute(t *testing.T) {
	r := NewRecorder(nil)
	play(r, "POST /save", "a:v1:200")
	for round := range provingFailures {
		for i := range 2 * maxPageRows {
			play(r, fmt.Sprint("GET /page-", round, "-", i), "c:v1:200")
			play(r, fmt.Sprint("GET /scan-", round, "-", i%(2*maxSuspects)), "d:v2:404")
		}
		play(r, "POST /save", "a:v2:404")
	}
	expectDetail(t, r, donav1.Verdict_VERDICT_BREACH, "returned 404")
	if f := certainFault(r.Summary(start)); f.concern != Proven || !classify.Covers([]string{"not-found:POST /save"}, "not-found:"+f.failed.Route) {
		t.Errorf("got concern %d for %v", f.concern, f.failed)
	}
}

func TestDrawsDoNotMultiplyAVisitor(t *testing.T) {
	r := NewRecorder(nil)
	for draw := range 12 {
		one := visit(0, draw, FullShare/2)
		one.Route = "GET /diary"
		r.Add([]Call{one}, start)
	}
	expectDetail(t, r, donav1.Verdict_VERDICT_PASS, `from 1 visitor;.* routes compared: GET /#[0-9a-f]{8}$`)
	if strings.Contains(r.String(), "diary") {
		t.Error("the path of one visitor is stored")
	}
}

func TestOnlyAPageThatAlwaysRedirectsHasMoved(t *testing.T) {
	for every, want := range map[uint32]donav1.Verdict{1: donav1.Verdict_VERDICT_PASS, 5: donav1.Verdict_VERDICT_BREACH} {
		r := NewRecorder(nil)
		for client := uint32(1); client <= 400; client++ {
			calls := []Call{call(client, "GET /cart", classify.None)}
			if calls[0].Canary && client%every == 0 {
				calls[0].Symptom, calls[0].Code = classify.Redirect, "307"
				calls[0].Sample = &donav1.CallSample{Redirect: classify.WithinSite, RedirectRoute: classify.Hash("GET /other")}
				calls = append(calls, call(client, "GET /other", classify.None))
			}
			r.Add(calls, start)
		}
		expectDetail(t, r, want, "^no worse|^GET /cart redirected")
	}
}

func TestOnlyAFewAddressesMayBeBlocked(t *testing.T) {
	for _, c := range []struct {
		addresses, blocked uint32
		want               donav1.Verdict
	}{
		{7, 1, donav1.Verdict_VERDICT_PASS},
		{7, 4, donav1.Verdict_VERDICT_BREACH},
		{1, 1, donav1.Verdict_VERDICT_BREACH}, // as behind a load balancer
	} {
		r := NewRecorder(nil)
		for i := range uint32(700) {
			one := call(1+i, "GET /", classify.None)
			one.Sample = &donav1.CallSample{Source: 1 + i%c.addresses, AnonymousRead: true}
			if one.Canary && one.Sample.Source <= c.blocked {
				one.Symptom, one.Code = classify.Denied, "403"
			}
			r.Add([]Call{one}, start)
		}
		expectDetail(t, r, c.want, "returned 403|not tested: 1 address that only the canary blocks")
	}
}

func TestALoginRedirectDoesNotClearServerErrors(t *testing.T) {
	for control, want := range map[string]Concern{"a:v1:200": Likely, "b:v1:200": NoConcern} {
		r := NewRecorder(nil)
		play(r, "GET /board", control+strings.Repeat(" a:v2:500", provingFailures))
		for _, canary := range []bool{false, true} {
			loggedOut := call(7, "GET /board", classify.Redirect)
			loggedOut.Canary, loggedOut.Code = canary, "302"
			loggedOut.Sample = &donav1.CallSample{Redirect: classify.ToOtherSite, AnonymousRead: true}
			r.Add([]Call{loggedOut}, start)
		}
		if got := certainFault(r.Summary(start)).concern; got != want {
			t.Errorf("after %s: got concern %d, want %d", control, got, want)
		}
	}
}

func TestSecondOpinionsExcuseOnlyTheirOwnPage(t *testing.T) {
	const working, broken, other, unknown = 2, 3, 4, 0
	for query, want := range map[uint32]Concern{broken: NoConcern, unknown: NoConcern, other: Likely} {
		r := NewRecorder(nil)
		view := func(page uint32, canary bool, code string) {
			one := call(7, "GET /", classify.Code(code))
			one.Canary, one.Code, one.Sample = canary, code, &donav1.CallSample{Visitor: 7, Query: page}
			r.Add([]Call{one}, start)
		}
		view(broken, false, "200")
		view(working, true, "200")
		for range provingFailures {
			view(broken, true, "500")
			r.AddOpinions(&donav1.RouteOpinions{Route: "GET /", Query: query, Agreed: 1, StableFailed: 1})
		}
		if got := certainFault(r.Summary(start)).concern; got != want {
			t.Errorf("stable fails the query %d: got concern %d, want %d", query, got, want)
		}
	}
}
