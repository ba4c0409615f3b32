package pool_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/healthcheck"
	"github.com/dodona-project/dodona/host/pool/ownership"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

const urlRouting = `{name: all, upstreams: [{name: dc}], check: {url: "http://Site.Example:8080/?key=secret", interval: 30s}}`

// The failures of a URL check, as a probe reports them.
var (
	refusedBySite = healthcheck.Report{ErrorClass: controlplanev1.ErrorClass_ERROR_CLASS_TARGET_STATUS, Status: 403, SiteFailure: controlplanev1.SiteFailure_SITE_FAILURE_REFUSED}
	resetBySite   = healthcheck.Report{ErrorClass: controlplanev1.ErrorClass_ERROR_CLASS_RESET, SiteFailure: controlplanev1.SiteFailure_SITE_FAILURE_UNREACHABLE}
	bareRefusal   = healthcheck.Report{ErrorClass: controlplanev1.ErrorClass_ERROR_CLASS_TARGET_STATUS, Status: 429}
	closedPort    = healthcheck.Report{ErrorClass: controlplanev1.ErrorClass_ERROR_CLASS_REFUSED}
	wrongBody     = healthcheck.Report{ErrorClass: controlplanev1.ErrorClass_ERROR_CLASS_TARGET_STATUS, Status: 200}
)

// The ways to configure a check URL whose host name is site.example.
var checkURLs = map[string]string{
	"url alone":     admissionDocument("basic: false", urlRouting),
	"url and basic": admissionDocument("", urlRouting),
	"egress":        admissionDocument(`egress: {url: "http://site.example/ip"}`, plainRouting),
}

// failURLs runs checks for d. The URL checks of the named proxies fail, and all other checks pass.
func (c *clinic) failURLs(d time.Duration, failure healthcheck.Report, ids []string, each ...func()) (failed int) {
	c.t.Helper()
	for range d / (10 * time.Second) {
		for tasks := c.claim(0, "one", 0); len(tasks) > 0; tasks = c.claim(0, "one", 0) {
			for _, task := range tasks {
				r := c.seen(task, good)
				if task.Level != basic && slices.Contains(ids, task.Proxy.ProxyId) {
					r.Result, r.ErrorClass, r.Status, r.SiteFailure = bad, failure.ErrorClass, failure.Status, failure.SiteFailure
					failed++
				}
				if refused := c.send("one", r); refused != "" {
					c.t.Fatal(refused)
				}
			}
		}
		c.look()
		for _, f := range each {
			f()
		}
		c.clock.advance(10 * time.Second)
	}
	return failed
}

// admitted returns a pool whose proxies have passed their checks.
func admitted(t *testing.T, document string, n int) (*clinic, []string) {
	c, ids := onEmbedded(t, document, n)
	c.during(time.Minute, always(good))
	return c, ids
}

func (c *clinic) wantDenied(want int) {
	c.t.Helper()
	if got := c.upstream().DeniedBySite["site.example"]; int(got) != want {
		c.t.Fatalf("%d proxies are not used for the site, want %d: %v", got, want, c.proxies())
	}
}

func TestSiteFailureCostsOnlyThatSite(t *testing.T) {
	for name, document := range checkURLs {
		t.Run(name, func(t *testing.T) {
			for _, failure := range []healthcheck.Report{refusedBySite, resetBySite, bareRefusal} {
				c, ids := admitted(t, document, 8)
				inPool := func() { c.wantStates("a site fails", census{ownership.Available: 8}) }
				c.failURLs(15*time.Minute, failure, ids[:6], c.wantServing("all", 8), inPool)
				c.wantDenied(6)
				s := c.proxy(ids[0])
				if !strings.HasPrefix(s.LastError, "not used for site.example: failure") || len(s.Avoided) != 1 || s.Avoided[0].Site != "site.example" {
					t.Errorf("the proxy is described as %v", s)
				}
				if n := c.failURLs(5*time.Minute, failure, ids[:6]); n > 6*13 {
					t.Errorf("the failing site got %d checks in 5 minutes", n)
				}
				c.during(3*time.Minute, always(good))
				c.wantDenied(0)
				if s := c.proxy(ids[0]); s.LastError != "" || len(s.Avoided) > 0 {
					t.Errorf("after a success: %v", s)
				}
			}
		})
	}
}

func TestSiteThatFailsEveryProxyDeniesNone(t *testing.T) {
	for name, document := range checkURLs {
		for _, failure := range []healthcheck.Report{refusedBySite, resetBySite} {
			c, ids := admitted(t, document, 4)
			c.failURLs(15*time.Minute, failure, ids, c.wantServing("all", 4))
			c.wantStates(name, census{ownership.Available: 4})
			c.wantDenied(0)
		}
	}
}

func TestSiteFailureAdmitsNoProxy(t *testing.T) {
	for _, document := range checkURLs {
		c, ids := onEmbedded(t, document, 4)
		c.failURLs(10*time.Minute, refusedBySite, ids[:1])
		c.wantStates("one was always refused", census{ownership.Available: 3, ownership.Unhealthy: 1})
	}
}

func TestEnabledProxyMustPassAgain(t *testing.T) {
	c, ids := admitted(t, checkURLs["url and basic"], 4)
	c.failURLs(5*time.Minute, refusedBySite, ids[:1])
	for _, action := range []controlplanev1.UpdateProxyRequest_Action{controlplanev1.UpdateProxyRequest_ACTION_DISABLE, controlplanev1.UpdateProxyRequest_ACTION_ENABLE} {
		_, err := c.p.UpdateProxy(c.ctx, operator, &controlplanev1.UpdateProxyRequest{ProxyId: ids[0], Action: action})
		c.must(err)
		c.look()
	}
	c.failURLs(5*time.Minute, refusedBySite, ids[:1], c.wantServing("all", 3))
}

func TestWrittenTargetExcludesFromItsRouting(t *testing.T) {
	c, ids := admitted(t, admissionDocument("basic: false", checkedRouting, plainRouting), 4)
	c.failURLs(10*time.Minute, refusedBySite, ids[:1], c.wantServing("all", 4))
	c.wantServing("site", 3)()
	c.wantDenied(0)
}

func TestRefusedProxyLeavesAndReturnsWithItsConnection(t *testing.T) {
	c, ids := admitted(t, checkURLs["url alone"], 4)
	c.failURLs(5*time.Minute, refusedBySite, ids[:1])
	for c.failURLs(10*time.Second, closedPort, ids[:1]) == 0 {
	}
	c.wantDenied(1) // the refusals do not count towards the three failures
	c.failURLs(time.Minute, closedPort, ids[:1])
	c.wantStates("its port is closed", census{ownership.Available: 3, ownership.Unhealthy: 1})
	c.failURLs(2*time.Minute, refusedBySite, ids[:1])
	c.wantServing("all", 4)()
	c.wantDenied(1)
}

func TestWrongBodyExcludesUntilASuccess(t *testing.T) {
	for _, name := range []string{"url alone", "url and basic"} {
		c, ids := admitted(t, checkURLs[name], 4)
		c.failURLs(2*time.Minute, wrongBody, ids[:1])
		c.failURLs(5*time.Minute, resetBySite, ids[:1], c.wantServing("all", 3))
		c.during(2*time.Minute, always(good))
		c.wantServing("all", 4)()
	}
}

func TestExtractionOfProxiesThatASiteFails(t *testing.T) {
	for name, document := range checkURLs {
		c, ids := admitted(t, document, 4)
		extract := func(key string, count uint32) (got []string) {
			resp, err := c.p.Extract(c.ctx, operator, &controlplanev1.ExtractRequest{IdempotencyKey: key, Upstream: "dc", Count: count})
			c.must(err)
			for _, p := range resp.Proxies {
				got = append(got, p.Proxy.ProxyId)
			}
			return got
		}
		c.failURLs(10*time.Minute, resetBySite, ids[:1])
		if got := extract("a", 1); slices.Contains(got, ids[0]) {
			t.Fatalf("%s: extracted a proxy whose exit may be down", name)
		}
		if got := extract("b", 4); len(got) != 2 || slices.Contains(got, ids[0]) {
			t.Errorf("%s: got %v", name, got)
		}

		c, ids = admitted(t, document, 4)
		c.failURLs(10*time.Minute, refusedBySite, ids[1:])
		if first, rest := extract("a", 1), extract("b", 3); first[0] != ids[0] || len(rest) != 3 {
			t.Errorf("%s: got %v and then %v, want %s and then the refused ones", name, first, rest, ids[0])
		}
	}
}

func TestProxyThatCarriesNothing(t *testing.T) {
	for name, document := range checkURLs {
		t.Run(name, func(t *testing.T) {
			c, ids := admitted(t, strings.Replace(document, "protocol: http", "protocol: http, shared: true", 1), 4)
			report := func(verdict controlplanev1.Outcome_Verdict) {
				x := c.join("w1")
				_, err := c.p.TakeOutcomes(c.ctx, &controlplanev1.OutcomeBatch{WorkerId: x.id, SessionId: x.session, Sequence: 1, Outcomes: []*controlplanev1.Outcome{{
					ProxyId: ids[0], Routing: "all", Stage: controlplanev1.Outcome_STAGE_RESPONSE_HEADERS, Status: 502, Verdict: verdict, EjectedMs: 30_000,
				}}})
				c.must(err)
			}
			ejected := func() { c.wantStates("ejected", census{ownership.Available: 3, ownership.Suspect: 1}) }
			c.failURLs(6*time.Minute, resetBySite, ids[:1])
			c.wantDenied(1)
			report(controlplanev1.Outcome_VERDICT_EJECTED)
			c.failURLs(12*time.Minute, resetBySite, ids[:1], ejected)
			report(controlplanev1.Outcome_VERDICT_RESTORED)
			c.failURLs(5*time.Minute, resetBySite, ids[:1])
			c.wantDenied(1)

			// Without traffic, a response from the site ends an ejection.
			report(controlplanev1.Outcome_VERDICT_EJECTED)
			c.failURLs(7*time.Minute, resetBySite, ids[:1], ejected)
			c.failURLs(5*time.Minute, refusedBySite, ids[:1])
			c.wantStates("it carries requests again", census{ownership.Available: 4})
		})
	}
}

func TestOnlyWorkersThatAcceptSitesGetThem(t *testing.T) {
	c, ids := admitted(t, checkURLs["url alone"], 3)
	c.failURLs(5*time.Minute, refusedBySite, ids[:1])
	x := c.join("w1")
	c.allocate()
	denies := func(p *controlplanev1.Proxy) bool { return slices.Equal(p.DeniedSites, []string{"site.example"}) }
	if s := x.until("with all proxies", func(s *controlplanev1.WorkerSnapshot) bool { return len(s.Proxies) == 3 }); slices.ContainsFunc(s.Proxies, denies) {
		t.Errorf("got %v", s.Proxies)
	}
	x.watchSites()
	if s := x.next(); !slices.ContainsFunc(s.Proxies, denies) {
		t.Errorf("got %v", s.Proxies)
	}
}
