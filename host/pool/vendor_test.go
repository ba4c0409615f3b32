package pool_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/healthcheck"
	"github.com/dodona-project/dodona/host/pool"
	"github.com/dodona-project/dodona/host/pool/ownership"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// vendor simulates proxies at one host name. It responds to a check after one second, and
// immediately rejects those beyond its limit.
type vendor struct {
	limit int
	dead  func(port uint32) bool // rejects the login

	peak, attempts int
}

// second runs the checks of one second, which the hosts claim in turns.
func (v *vendor) second(c *clinic) {
	var accepted []healthcheck.Report
	for turn := 0; ; turn++ {
		tasks := c.claim((v.attempts+turn)%len(c.brokers), "one", 0)
		if len(tasks) == 0 {
			break
		}
		v.attempts += len(tasks)
		v.peak = max(v.peak, len(accepted)+len(tasks))
		var rejected []healthcheck.Report
		for _, task := range tasks {
			dead := v.dead != nil && v.dead(task.Proxy.Port)
			if !dead && len(accepted) < v.limit {
				accepted = append(accepted, c.seen(task, good))
				continue
			}
			r := c.seen(task, bad)
			r.ErrorClass = controlplanev1.ErrorClass_ERROR_CLASS_PROXY_AUTH
			rejected = append(rejected, r)
		}
		c.sendAll(rejected)
	}
	c.clock.advance(time.Second)
	c.sendAll(accepted)
}

func (c *clinic) sendAll(reports []healthcheck.Report) {
	c.t.Helper()
	_, err := c.brokers[0].ReportOutside(c.ctx, "one", reports)
	c.must(err)
}

func TestVendorLimitCondemnsNoProxy(t *testing.T) {
	for _, checks := range []string{"", "maxInFlight: 100"} {
		for _, limit := range []int{1, 10} {
			t.Run(fmt.Sprintf("{%s}, limit %d", checks, limit), func(t *testing.T) {
				onEachStore(t, admissionDocument(checks, plainRouting), func(t *testing.T, c *clinic) {
					c.checker("one", allLevels...)
					n := 8 + 2*limit
					c.list(n)
					v := &vendor{limit: limit}
					for range 70 {
						v.second(c)
						if states := c.states(); states[ownership.New]+states[ownership.Available] != n {
							t.Fatalf("the vendor's limit was blamed on proxies: %v", states)
						}
					}
					c.wantStates("all proxies work", census{ownership.Available: n})
				})
			})
		}
	}
}

func TestRejectedLoginsAreStillDetected(t *testing.T) {
	for name, tc := range map[string]struct {
		limit, working int
	}{
		"all dead":       {limit: 1000, working: 0},
		"one works":      {limit: 1000, working: 1},
		"behind a limit": {limit: 5, working: 30},
	} {
		t.Run(name, func(t *testing.T) {
			const n = 60
			c, _ := onEmbedded(t, admissionDocument("", plainRouting), n)
			v := &vendor{limit: tc.limit, dead: func(port uint32) bool { return int(port)-1000 >= tc.working }}
			for range 45 {
				v.second(c)
			}
			for _, s := range c.proxies() {
				dead := v.dead(s.Proxy.Port)
				if dead != s.AuthFailed || dead == (s.State == ownership.Available) {
					t.Errorf("port %d is %s, with a failed login: %t", s.Proxy.Port, s.State, s.AuthFailed)
				}
				if dead && !strings.Contains(s.LastError, "proxy auth") && s.State != ownership.New {
					t.Errorf("port %d has the error %q", s.Proxy.Port, s.LastError)
				}
			}
		})
	}
}

func TestConcurrencyAtOneAddress(t *testing.T) {
	for checks, want := range map[string]struct{ first, peak int }{
		"maxInFlight: 100":                 {100, 100},
		"maxInFlight: 32":                  {32, 32},
		"":                                 {16, 32},
		"maxInFlight: 100, adaptive: true": {16, 100},
	} {
		c, _ := onEmbedded(t, admissionDocument(checks, plainRouting), 0)
		var logins []pool.Listed
		for i := range 300 {
			logins = append(logins, pool.Listed{ID: fmt.Sprint("login", i), Port: 1})
		}
		c.sync(0, logins...)
		c.look()
		c.clock.advance(2 * time.Second)
		v := &vendor{limit: len(logins)}
		v.second(c)
		first := v.peak
		for range 12 {
			v.second(c)
		}
		if first != want.first || v.peak != want.peak {
			t.Errorf("{%s}: %d checks at first and at most %d, want %+v", checks, first, v.peak, want)
		}
	}
}
