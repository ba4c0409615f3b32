package verdictsim

import (
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/release/rollout"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// untidyJSON is the response of a healthy API, whose fields depend on the record, the client and the time.
func untidyJSON(x *exchange) string {
	random := rand.New(rand.NewPCG(math.Float64bits(x.dice), 6))
	fields := []string{`"id":7`, `"price":1.35`, fmt.Sprintf(`"stock":{"%d":{"count":1}}`, random.IntN(50))}
	add := func(condition bool, field string) {
		if condition {
			fields = append(fields, field)
		}
	}
	minute := time.Now().Unix() / 60
	add(random.IntN(10) > 0, `"note":"fragile"`)
	add(random.IntN(2) == 0, `"discount":`+choose(random, "null", "5", `"free"`))
	add(x.client%3 != 0, `"owner":{"email":"a@example.com"}`)
	add(minute%7 != 0, `"jobs":[{"id":1}]`)
	add(minute%7 == 0, `"jobs":[]`)
	add(true, fmt.Sprintf(`"online":{"%c%c":true}`, 'a'+minute%26, 'q'))
	random.Shuffle(len(fields), func(i, j int) { fields[i], fields[j] = fields[j], fields[i] })
	return `{"data":{` + strings.Join(fields, ",") + `}}`
}

// A shapedSite has four routes, of which only POST /orders may change.
type shapedSite struct {
	callers  int
	identify func(http.Header)
	orders   func(*exchange)
	history  time.Duration
	off      bool
}

func withToken(h http.Header) {
	clear(h)
	h.Set("Authorization", "Bearer 1")
}

func withTokenAndCookies(h http.Header) {
	h.Del("Sec-Fetch-Mode")
	h.Set("Authorization", "Bearer 1")
}

func fromOwnPage(h http.Header) {
	h.Set("Sec-Fetch-Mode", "cors")
	h.Set("Sec-Fetch-Site", "same-origin")
}

func replaces(pairs ...string) func(*exchange) {
	return onCanary(func(x *exchange) { x.json = strings.NewReplacer(pairs...).Replace(x.json) })
}

func showsPage(x *exchange) { x.json, x.html = "", true }

// call sends two requests a second, and counts the orders by variant.
func (site shapedSite) call(s *simulation, limit time.Duration, condition func() bool) map[string]int {
	orders := map[string]int{}
	for end := time.Now().Add(limit); time.Now().Before(end) && condition(); {
		time.Sleep(between(s.random, 0, time.Second))
		x := &exchange{dice: s.random.Float64(), editHeader: site.identify}
		x.request = request{client: s.random.IntN(site.callers), method: http.MethodGet, status: http.StatusOK, bytes: 200, latency: 5 * time.Millisecond}
		x.path, x.json = choose(s.random, "/orders", "/orders/7", "/items?page=2", "/me"), untidyJSON(x)
		if x.path == "/orders" {
			x.method = http.MethodPost
		}
		_, variant := s.send(choose(s.random, s.proxies...), x)
		if x.method == http.MethodPost {
			orders[variant]++
		}
	}
	return orders
}

func (site shapedSite) run(t *testing.T, test func(*testing.T, *simulation)) {
	for seed := range *siteSeeds {
		c := scenario{trace: publicPages, rehearse: true, seed: seed, before: max(site.history, time.Second)}
		c.settings = func(r *donav1.StartRolloutRequest) {
			asNewSite(r)
			r.Inspect = new(!site.off)
		}
		c.release.respond = func(x *exchange) {
			if x.method == http.MethodPost {
				site.orders(x)
			}
		}
		c.reports = func(call *donav1.CallOutcome) {
			if site.off && len(call.GetSample().GetShapes()) > 0 {
				t.Errorf("reported without the setting: %v", call)
			}
		}
		c.history = func(s *simulation) { site.call(s, c.before, always) }
		c.run(t, test)
	}
}

func (site shapedSite) decide(s *simulation) map[string]int {
	return site.call(s, 30*time.Minute, func() bool { return s.latest().Record.EndedMs == 0 })
}

// savesForm redirects after a valid form, and shows the form again for a share of them.
func savesForm(rejectedOnStable, rejectedOnCanary float64) func(*exchange) {
	return func(x *exchange) {
		showsPage(x)
		if x.dice >= map[bool]float64{false: rejectedOnStable, true: rejectedOnCanary}[x.canary] {
			x.status, x.location = http.StatusFound, "/me"
		}
	}
}

func TestChangedShapeIsRolledBack(t *testing.T) {
	const retyped = `data\.price is a string on v2; it is a number on v1`
	toString := replaces("1.35", `"1.35"`)
	for name, c := range map[string]struct {
		shapedSite
		reason string
	}{
		"three callers":  {shapedSite{callers: 3, identify: withToken, orders: toString, history: time.Minute}, `^POST /orders: ` + retyped},
		"one caller":     {shapedSite{callers: 1, identify: withToken, orders: toString, history: time.Minute}, retyped},
		"sticky callers": {shapedSite{callers: 4, identify: withTokenAndCookies, orders: toString, history: time.Minute}, retyped},
		"no history":     {shapedSite{callers: 3, identify: withToken, orders: replaces(`"id":7`, `"key":7`)}, `data\.id is missing on v2`},
		"installer":      {shapedSite{callers: 4, identify: fromOwnPage, orders: onCanary(showsPage), history: time.Minute}, `is HTML on v2; it is JSON on v1`},
		"form":           {shapedSite{callers: 4, orders: savesForm(0, 1), history: 3 * time.Minute}, `is HTML on v2; it is a redirect on v1`},
	} {
		t.Run(name, func(t *testing.T) {
			c.run(t, func(t *testing.T, s *simulation) {
				harmed := c.decide(s)[canary]
				t.Log(harmed, "harmed after", time.Since(s.started))
				s.expect(0, rolledBack, c.reason)
			})
		})
	}
}

// Users' mistakes on the old version can prevent a proof, but not the warning.
func TestRejectedFormIsReportedDespiteMistakes(t *testing.T) {
	site := shapedSite{callers: 4, orders: savesForm(0.1, 1), history: 3 * time.Minute}
	site.run(t, func(t *testing.T, s *simulation) {
		site.decide(s)
		time.Sleep(2 * time.Second)
		status := s.detail().Status
		reported := strings.Join(status.Warnings, "\n")
		if status.State == rolledBack {
			reported = status.Reason
		}
		if !strings.Contains(reported, "is HTML on v2; it is a redirect on v1") {
			t.Errorf("%s with the warnings %q: %s", status.State, status.Warnings, status.Reason)
		}
	})
}

func TestHealthyShapesArePromoted(t *testing.T) {
	added := replaces(`"id":7`, `"id":7,"sku":"a"`, `"discount":null`, `"new":null`)
	loading := onCanary(func(x *exchange) {
		if x.canaryAge < 40*time.Second {
			replaces("1.35", "null")(x)
		}
	})
	for name, site := range map[string]shapedSite{
		"added fields":    {callers: 3, identify: withToken, orders: added, history: time.Minute},
		"unknown roles":   {callers: 6, identify: withTokenAndCookies, orders: added},
		"loading data":    {callers: 3, identify: withToken, orders: loading, history: time.Minute},
		"own pages":       {callers: 4, identify: fromOwnPage, orders: replaces("price", "cost"), history: time.Minute},
		"mistaken forms":  {callers: 4, orders: savesForm(0.45, 0.45), history: time.Minute},
		"without inspect": {callers: 3, identify: withToken, orders: replaces("price", "cost"), history: time.Minute, off: true},
	} {
		t.Run(name, func(t *testing.T) {
			site.run(t, func(t *testing.T, s *simulation) {
				site.decide(s)
				t.Log("promoted after", time.Since(s.started))
				site.call(s, time.Minute, always)
				s.expect(0, promoted, "")
				if alarms := s.rollouts.Alarms(); len(alarms) > 0 || s.count(rollout.Held) > 0 {
					t.Errorf("seed %d: held %d times, with the warnings %q", s.seed, s.count(rollout.Held), alarms)
				}
			})
		})
	}
}

func TestAcceptingOneFieldExcusesNoOther(t *testing.T) {
	site := shapedSite{callers: 3, identify: withToken, orders: replaces("price", "cost", `"id":7`, `"id":"7"`), history: time.Minute}
	site.run(t, func(t *testing.T, s *simulation) {
		must(t, s.accept(canary, "shape:POST /orders data.price"))
		site.decide(s)
		status := s.expect(0, rolledBack, `data\.id is a string on v2`)
		if !slices.Equal(status.Differences, []string{"shape:POST /orders data.id"}) {
			t.Errorf("the differences are %q", status.Differences)
		}
	})
}

func TestChangedShapeOnlyWarnsAfterThePromotion(t *testing.T) {
	site := shapedSite{callers: 4, identify: withTokenAndCookies, orders: replaces("price", "cost"), history: time.Minute}
	site.run(t, func(t *testing.T, s *simulation) {
		s.awaitPromotion(canary)
		if orders := site.call(s, 12*time.Minute, always); orders[stable] > 0 || len(s.copies) > 0 {
			t.Errorf("the orders went to %v, and these were copied: %v", orders, s.copies)
		}
		s.expect(0, promoted, "")
		s.expectRunning(stable, canary)
		const difference = "shape:POST /orders data.price"
		warning := regexp.MustCompile(`data\.price is missing on v2; it is a number on v1.*--difference '` + difference + `'$`)
		if alarms := s.rollouts.Alarms(); len(alarms) != 1 || !warning.MatchString(alarms[0]) {
			t.Errorf("the warnings are %q", alarms)
		}
		must(t, s.accept(canary, difference))
		site.call(s, time.Minute, always)
		s.expectRunning(canary)
	})
}
