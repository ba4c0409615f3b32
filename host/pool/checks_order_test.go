package pool_test

import (
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/pool"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

func TestFirstChecksPrecedeRepeatedOnes(t *testing.T) {
	const document = `
cluster: {id: c1}
upstreams:
  - {name: dc, protocol: http, source: {type: static, proxies: []}}
  - {name: other, protocol: http, source: {type: static, proxies: []}}
routings:
  - {name: all, upstreams: [{name: dc}, {name: other}]}
`
	// The repeated check is due after 30 s, and yields for 30 s more.
	for wait, want := range map[time.Duration]string{40 * time.Second: "other", 70 * time.Second: "dc"} {
		onEachStore(t, document, func(t *testing.T, c *clinic) {
			c.checker("one", basic)
			c.list(1)
			c.round("one", always(controlplanev1.HealthObservation_RESULT_SUCCESS))
			c.clock.advance(wait)
			_, _, err := c.p.List(c.ctx, "other", []pool.Listed{{Protocol: controlplanev1.Proxy_PROTOCOL_HTTP, Host: "192.0.2.9", Port: 1000}}, time.Hour, nil)
			c.must(err)
			c.look()
			c.clock.advance(time.Second)
			if tasks := c.claim(0, "one", 1); len(tasks) != 1 || tasks[0].Proxy.GetUpstream() != want {
				t.Errorf("after %s the first task is %v, want one of %s", wait, tasks, want)
			}
		})
	}
}
