package pool_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/healthcheck"
	"github.com/dodona-project/dodona/host/pool"
	"github.com/dodona-project/dodona/host/pool/ownership"
)

// queueingVendor serves four connections a second in the order of their arrival, including those
// whose checks have timed out. It never responds to the login in hangs.
type queueingVendor struct {
	hangs string
	queue []*queuedCheck
	open  []*queuedCheck
}

type queuedCheck struct {
	task   healthcheck.Task
	waited time.Duration
	served bool
}

func (v *queueingVendor) second(c *clinic) {
	for _, task := range c.claim(0, "one", 0) {
		q := &queuedCheck{task: task}
		v.open = append(v.open, q)
		if task.Proxy.ProxyId != v.hangs {
			v.queue = append(v.queue, q)
		}
	}
	c.clock.advance(time.Second)
	served := min(4, len(v.queue))
	for _, q := range v.queue[:served] {
		q.served = true
	}
	v.queue = v.queue[served:]

	var reports []healthcheck.Report
	var open []*queuedCheck
	for _, q := range v.open {
		q.waited += time.Second
		switch {
		case q.served:
			r := c.seen(q.task, good)
			r.Latency = q.waited
			reports = append(reports, r)
		case q.waited >= q.task.Timeout:
			reports = append(reports, c.seen(q.task, bad))
		default:
			open = append(open, q)
		}
	}
	v.open = open
	c.sendAll(reports)
}

// listLogins returns a pool of n logins at one address, with an explicit concurrency.
func listLogins(t *testing.T, n int) *clinic {
	c, _ := onEmbedded(t, admissionDocument("maxInFlight: 100", plainRouting), 0)
	var logins []pool.Listed
	for i := range n {
		logins = append(logins, pool.Listed{ID: fmt.Sprint("login", i), Port: 1})
	}
	c.sync(0, logins...)
	c.look()
	c.clock.advance(2 * time.Second)
	return c
}

func TestVendorQueueCondemnsNoProxy(t *testing.T) {
	const n = 70
	c := listLogins(t, n)
	v := &queueingVendor{}
	for second := range 200 {
		v.second(c)
		for _, s := range c.proxies() {
			if s.State != ownership.New && s.State != ownership.Available {
				t.Fatalf("after %d s, %s is %s", second, s.Proxy.ProxyId, s.State)
			}
		}
		if second >= 90 {
			c.wantStates("all proxies work", census{ownership.Available: n})
		}
	}
}

func TestHangingLoginIsDetectedBehindAQueue(t *testing.T) {
	const n = 40
	c := listLogins(t, n)
	v := &queueingVendor{hangs: c.proxies()["login0"].Proxy.ProxyId}
	for range 200 {
		v.second(c)
	}
	for _, s := range c.proxies() {
		usable := s.State == ownership.Available
		if usable == (s.Proxy.ProxyId == v.hangs) || s.State == ownership.New {
			t.Errorf("%s is %s; only %s hangs", s.Proxy.ProxyId, s.State, v.hangs)
		}
	}
}
