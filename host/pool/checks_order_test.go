package pool_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/pool"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

const twoUpstreams = `
cluster: {id: c1}
upstreams:
  - {name: dc, protocol: http, source: {type: static, proxies: []}}
  - {name: other, protocol: http, source: {type: static, proxies: []}}
routings:
  - {name: all, upstreams: [{name: dc}, {name: other}]}
`

func TestFirstChecksPrecedeRepeatedOnes(t *testing.T) {
	// The repeated check is due after 30 s, and yields for 30 s more.
	for wait, want := range map[time.Duration]string{40 * time.Second: "other", 70 * time.Second: "dc"} {
		onEachStore(t, twoUpstreams, func(t *testing.T, c *clinic) {
			c.checker("one", basic)
			c.list(1)
			c.round("one", always(controlplanev1.HealthObservation_RESULT_SUCCESS))
			c.clock.advance(wait)
			c.importOther(1)
			if tasks := c.claim(0, "one", 1); len(tasks) != 1 || tasks[0].Proxy.GetUpstream() != want {
				t.Errorf("after %s the first task is %v, want one of %s", wait, tasks, want)
			}
		})
	}
}

// importOther imports proxies into the second upstream and waits until they are due.
func (c *clinic) importOther(n int) {
	c.t.Helper()
	listed := make([]pool.Listed, n)
	for i := range listed {
		listed[i] = pool.Listed{Protocol: controlplanev1.Proxy_PROTOCOL_HTTP, Host: "192.0.2.9", Port: uint16(1000 + i)}
	}
	_, _, err := c.p.List(c.ctx, "other", listed, time.Hour, nil)
	c.must(err)
	c.look()
	c.clock.advance(time.Second)
}

// checkNext runs n checks, one per claim, and returns their upstreams.
func (c *clinic) checkNext(n int) (upstreams []string) {
	c.t.Helper()
	for range n {
		for _, task := range c.claim(0, "one", 1) {
			upstreams = append(upstreams, task.Proxy.GetUpstream())
			c.tell("one", good, task)
		}
	}
	return upstreams
}

func TestNewProxiesOfUpstreamsTakeTurns(t *testing.T) {
	onEachStore(t, twoUpstreams, func(t *testing.T, c *clinic) {
		c.checker("one", basic)
		c.list(4)
		c.importOther(2)
		if got, want := c.checkNext(6), []string{"dc", "other", "dc", "other", "dc", "dc"}; !slices.Equal(got, want) {
			t.Errorf("checked %v, want %v", got, want)
		}
	})
}

// If checkers never catch up, repeated checks must not stall an import that is older.
func TestFirstChecksPrecedeNewerOverdueOnes(t *testing.T) {
	onEachStore(t, twoUpstreams, func(t *testing.T, c *clinic) {
		c.checker("one", basic)
		c.list(3)
		c.round("one", always(good))
		c.importOther(3)
		c.clock.advance(70 * time.Second)
		if got, want := c.checkNext(4), []string{"other", "other", "other", "dc"}; !slices.Equal(got, want) {
			t.Errorf("checked %v, want %v", got, want)
		}
	})
}

func TestChecksAreLimitedPerAddress(t *testing.T) {
	onEachStore(t, strings.Replace(roomy, "maxInFlight: 100", "maxInFlight: 100, adaptive: true", 1), func(t *testing.T, c *clinic) {
		c.checker("one", allLevels...)
		c.checker("two", allLevels...)
		var logins []pool.Listed
		for i := range 40 {
			logins = append(logins, pool.Listed{ID: fmt.Sprint("login", i), Port: 1})
		}
		c.sync(0, logins...)
		c.list(2) // at other addresses, with three levels each
		tasks := append(c.claim(0, "one", 10), c.claim(1, "two", 0)...)
		if len(tasks) != 16+6 {
			t.Fatalf("%d tasks are leased, want 22", len(tasks))
		}
		c.tell("one", good, tasks[:10]...)
		c.tell("two", good, tasks[10:]...)
		if next := c.claim(0, "one", 0); len(next) != 16 {
			t.Errorf("%d tasks are leased next, want 16", len(next))
		}
	})
}
