package pool_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/dodona-project/dodona/host/healthcheck"
	"github.com/dodona-project/dodona/host/pool"
	"github.com/dodona-project/dodona/host/pool/ownership"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

type (
	verdict = controlplanev1.HealthObservation_Result
	census  = map[controlplanev1.ProxyStatus_State]int
)

const (
	checkedRouting = `{name: site, upstreams: [{name: dc}], check: {targets: [{url: "http://site.example/?key=secret", interval: 30s}]}}`
	plainRouting   = `{name: all, upstreams: [{name: dc}]}`
	withEgress     = `egress: {url: "https://ip.example/"}`
)

func admissionDocument(checks string, routings ...string) string {
	return fmt.Sprintf(`cluster: {id: c1}
upstreams: [{name: dc, protocol: http, source: {type: static, proxies: []}, check: {%s}}]
routings: [%s]`, checks, strings.Join(routings, ", "))
}

// onEmbedded runs a test with a checker and n new proxies.
func onEmbedded(t *testing.T, document string, n int, edit ...func(*pool.Options)) (*clinic, []string) {
	clk := newClock()
	st := memory(clk)
	t.Cleanup(func() { _ = st.Close() })
	c := newClinic(t, clk, document, edit, st)
	c.checker("one", allLevels...)
	return c, c.list(n)
}

// during runs the checks that become due within d, and calls each after every round.
func (c *clinic) during(d time.Duration, says func(healthcheck.Task) verdict, each ...func()) {
	c.t.Helper()
	for range d / (10 * time.Second) {
		c.round("one", says)
		c.look()
		for _, f := range each {
			f()
		}
		c.clock.advance(10 * time.Second)
	}
}

// failing fails a level for some proxies, or for all if none is named.
func failing(level controlplanev1.CheckLevel, ids ...string) func(healthcheck.Task) verdict {
	return func(task healthcheck.Task) verdict {
		if task.Level == level && (len(ids) == 0 || slices.Contains(ids, task.Proxy.ProxyId)) {
			return bad
		}
		return good
	}
}

// wantServing asserts the number of proxies that a gateway could use for a routing.
func (c *clinic) wantServing(routing string, want int) func() {
	return func() {
		c.t.Helper()
		n := 0
		for _, s := range c.proxies() {
			if (s.State == ownership.Available || s.State == ownership.Suspect) && !slices.Contains(s.Proxy.DeniedRoutings, routing) {
				n++
			}
		}
		if n != want {
			c.t.Fatalf("%d proxies serve %s, want %d: %v", n, routing, want, c.proxies())
		}
	}
}

func (c *clinic) upstream() *controlplanev1.UpstreamAvailability {
	c.t.Helper()
	resp, err := c.p.Availability(c.ctx)
	c.must(err)
	return resp.Upstreams[0]
}

func TestURLCheckPrecedesFirstUse(t *testing.T) {
	c, ids := onEmbedded(t, admissionDocument("", checkedRouting), 4)
	c.during(time.Minute, func(task healthcheck.Task) verdict {
		if task.Level == aim {
			return none
		}
		return good
	}, c.wantServing("site", 0))
	c.wantStates("with only a handshake", census{ownership.New: 4})
	c.clock.advance(30 * time.Second)
	c.during(2*time.Minute, failing(aim, ids[:3]...), c.wantServing("site", 1))
	c.wantStates("with a bad majority", census{ownership.Available: 1, ownership.Unhealthy: 3})
	if s := c.proxy(ids[0]); !strings.Contains(s.LastError, "timeout") {
		t.Errorf("the cause is %q", s.LastError)
	}
	c.during(40*time.Second, always(good))
	c.wantServing("site", 4)()
}

func TestEgressCheckPrecedesFirstUse(t *testing.T) {
	for _, checks := range []string{withEgress, withEgress + ", basic: false"} {
		c, ids := onEmbedded(t, admissionDocument(checks, plainRouting), 3)
		c.during(10*time.Second, failing(egress, ids[0]))
		c.wantStates(checks, census{ownership.Available: 2, ownership.New: 1})
	}
}

func TestExtractionSkipsExcludedProxies(t *testing.T) {
	c, ids := onEmbedded(t, admissionDocument("", checkedRouting, plainRouting), 3)
	c.during(time.Minute, failing(aim, ids[:2]...))
	resp, err := c.p.Extract(c.ctx, "test", &controlplanev1.ExtractRequest{IdempotencyKey: "k", Routing: "site", Count: 3})
	if err != nil || len(resp.Proxies) != 1 || resp.Proxies[0].Proxy.ProxyId != ids[2] || resp.Shortfall != 2 {
		t.Fatalf("got %v, %v; want only %s", resp, err, ids[2])
	}
}

func TestExclusionIsVisible(t *testing.T) {
	var registry *prometheus.Registry
	onEachStore(t, admissionDocument("", checkedRouting, plainRouting), func(t *testing.T, c *clinic) {
		c.checker("one", allLevels...)
		ids := c.list(4)
		excluded := func(id string) {
			t.Helper()
			if s, u := c.proxy(id), c.upstream(); s.LastError != "excluded from routing site: failure (timeout)" || u.Excluded["site"] != 1 || u.Excluded["all"] != 0 {
				t.Fatalf("the cause is %q and the counts are %v", s.LastError, u.Excluded)
			}
		}
		c.during(time.Minute, failing(aim, ids[0]), c.wantServing("site", 3), c.wantServing("all", 4), func() { excluded(ids[0]) })
		c.during(2*time.Minute, failing(aim, ids[1]))
		excluded(ids[1])
		if c.must(c.p.Count(c.ctx)); shown(t, registry)["dona_pool_excluded_proxies site dc"] != 1 {
			t.Errorf("metrics: %v", shown(t, registry))
		}
		c.during(time.Minute, always(good))
		if s, u := c.proxy(ids[1]), c.upstream(); s.LastError != "" || len(u.Excluded) > 0 {
			t.Errorf("after recovery, the cause is %q and the counts are %v", s.LastError, u.Excluded)
		}
	}, func(o *pool.Options) {
		if o.HostID == "h0" {
			registry = prometheus.NewRegistry()
			o.Registerer = registry
		}
	})
}

func TestURLCheckIsEnough(t *testing.T) {
	for _, checks := range []string{"", "basic: false"} {
		c, ids := onEmbedded(t, admissionDocument(checks, checkedRouting), 4)
		c.during(10*time.Minute, failing(basic), func() { c.wantStates("CONNECT is denied", census{ownership.Available: 4}) })
		if s, u := c.proxy(ids[0]), c.upstream(); s.LastError != "" || u.Brake {
			t.Errorf("%q: the error is %q, and mass-failure protection is %v", checks, s.LastError, u.Brake)
		}
		c.during(2*time.Minute, func(task healthcheck.Task) verdict {
			if task.Level == basic || task.Proxy.ProxyId == ids[0] {
				return bad
			}
			return good
		})
		c.wantStates("one died", census{ownership.Available: 3, ownership.Unhealthy: 1})
		c.during(2*time.Minute, failing(basic))
		c.wantServing("site", 4)()
	}
}

func TestDeadCheckSiteBlamesNoProxy(t *testing.T) {
	for _, level := range []controlplanev1.CheckLevel{aim, egress} {
		c, ids := onEmbedded(t, admissionDocument(withEgress, checkedRouting), 6)
		c.during(time.Minute, failing(aim, ids[0]))
		steady := func() {
			c.wantServing("site", 5)()
			c.wantStates(level.String(), census{ownership.Available: 5, ownership.Unhealthy: 1})
		}
		down := func(task healthcheck.Task) verdict {
			if task.Level == level || task.Level == aim && task.Proxy.ProxyId == ids[0] {
				return bad
			}
			return good
		}
		c.during(10*time.Minute, down, steady)
		if alarms := fmt.Sprint(c.brokers[0].Alarms()); !strings.Contains(alarms, "fails through every proxy") || !strings.Contains(alarms, ".example/") || strings.Contains(alarms, "secret") {
			t.Errorf("%s: alarms are %s", level, alarms)
		}
		// Checks that were hanging when the site returned fail after others have passed.
		c.clock.advance(5 * time.Minute)
		tasks := c.claim(0, "one", 0)
		for _, late := range []bool{false, true} {
			for _, task := range tasks {
				if hung := task.Level == level && task.Proxy.ProxyId != ids[1]; hung && late {
					c.tell("one", bad, task)
				} else if !hung && !late {
					c.tell("one", failing(aim, ids[0])(task), task)
				}
			}
		}
		steady()
		c.during(5*time.Minute, failing(aim, ids[0]), steady)
		if alarms := c.brokers[0].Alarms(); len(alarms) > 0 {
			t.Errorf("%s: alarms remain: %s", level, alarms)
		}
	}
}

func TestExcludedMajorityRecovers(t *testing.T) {
	c, ids := onEmbedded(t, admissionDocument("", checkedRouting), 4)
	c.during(time.Minute, always(good))
	c.during(5*time.Minute, failing(aim, ids[:3]...))
	c.wantServing("site", 1)()
	c.during(2*time.Minute, always(good))
	if c.wantServing("site", 4)(); c.upstream().Brake {
		t.Error("mass-failure protection is still active")
	}
}

func TestAddingACheckURLCausesNoOutage(t *testing.T) {
	document := admissionDocument("", strings.Replace(plainRouting, "all", "site", 1))
	c, ids := onEmbedded(t, document, 4)
	c.find(ownership.Available, ids[:2]...) // without any results of check URLs
	c.during(time.Minute, always(good))
	c.publish(admissionDocument("", checkedRouting))
	c.during(5*time.Minute, failing(aim), c.wantServing("site", 4))
	c.during(5*time.Minute, failing(aim, ids[0]))
	c.wantServing("site", 3)()
}

func TestProxyTasksCarryTheirSettings(t *testing.T) {
	routing := strings.Replace(checkedRouting, "interval:", "expectBody: Welcome, interval:", 1)
	c, _ := onEmbedded(t, admissionDocument("probeConfig: {basic_target: 'a.example:1'}", routing), 2, func(o *pool.Options) { o.CheckTimeout = 5 * time.Second })
	tasks := c.claim(0, "one", 0)
	for _, task := range tasks {
		config := task.Config.AsMap()
		if (config["expect_body"] == "Welcome") != (task.Level == aim) || config["basic_target"] != "a.example:1" || task.Timeout != 15*time.Second {
			t.Errorf("%s has %v and a timeout of %s", task.Level, config, task.Timeout)
		}
	}
	if c.clock.advance(15 * time.Second); len(tasks) != 4 || len(c.claim(0, "one", 0)) > 0 {
		t.Errorf("%d tasks, or their leases expired before their timeout", len(tasks))
	}

	c, _ = onEmbedded(t, admissionDocument("probe: mine", routing), 2)
	tasks, _, err := c.brokers[0].Claim(c.ctx, healthcheck.Claim{Checker: healthcheck.InsidePrefix + "h", Most: 10, Scope: 10})
	if c.must(err); len(tasks) != 2 || tasks[0].Level != basic || tasks[1].Level != basic {
		t.Errorf("a probe that may ignore expectBody got %v", tasks)
	}
}

func TestHostRunsAnUpstreamsFullConcurrency(t *testing.T) {
	for checks, want := range map[string]int{"maxInFlight: 10000": 512, "maxInFlight: 100": 100, "maxInFlight: 100, probe: mine": 64} {
		c, _ := onEmbedded(t, admissionDocument(checks, plainRouting), 600)
		c.clock.advance(time.Minute) // the external checker is gone
		tasks, _, err := c.brokers[0].Claim(c.ctx, healthcheck.Claim{Checker: healthcheck.InsidePrefix + "h", Most: 1024, Scope: 64})
		if c.must(err); len(tasks) != want {
			t.Errorf("%s: %d checks, want %d", checks, len(tasks), want)
		}
	}
}
