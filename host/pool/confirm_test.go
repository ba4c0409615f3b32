package pool_test

import (
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/pool"
	"github.com/dodona-project/dodona/host/pool/ownership"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

func TestAnotherHostAppliesAConfirmation(t *testing.T) {
	onEachStore(t, document+"allocation: {sessionTTL: 10m}", func(t *testing.T, c *clinic) {
		listed := []pool.Listed{{Port: 1}}
		id := c.sync(0, listed...)[0]
		c.find(ownership.Available, id)
		x := c.join("w1")
		c.allocate()
		x.accept(x.until("with the proxy", func(s *controlplanev1.WorkerSnapshot) bool { return has(s, id) }))
		before := c.proxy(id).Proxy

		c.clock.advance(time.Minute)
		listedMs, err := c.p.Confirmations().Confirm(c.ctx, "dc", map[string]pool.Listed{id: listed[0]})
		c.must(err)
		if got := c.proxy(id).Proxy.ExpiresAt.AsTime(); listedMs == 0 || !got.Equal(before.ExpiresAt.AsTime()) {
			t.Fatalf("Confirm returned %d, and the proxy expires at %v", listedMs, got)
		}

		c.clock.advance(2 * time.Minute) // completes a twentieth of the ttl
		c.must(c.host("h2").Sweep(c.ctx))
		s := x.until("with a later expiry", func(s *controlplanev1.WorkerSnapshot) bool {
			return s.Proxies[0].ExpiresAt.AsTime().After(before.ExpiresAt.AsTime())
		})
		after := s.Proxies[0]
		if by := after.UsableUntil.AsTime().Sub(before.UsableUntil.AsTime()); by != time.Minute {
			t.Errorf("the proxy is usable for %v longer, want 1m", by)
		}
		if after.AssignmentEpoch != before.AssignmentEpoch || s.OwnershipEpoch != x.held.OwnershipEpoch {
			t.Errorf("the renewal changed an epoch: %v", s)
		}
	})
}
