package session_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/session"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// submitRounds sends n routine heartbeats on each stream without waiting for the last ones.
func (r *rig) submitRounds(n int, streams []*session.Stream) {
	r.Helper()
	for range n {
		time.Sleep(beat)
		for _, s := range streams {
			if err := s.Submit(r.Context(), session.Report{}, &donav1.EndpointHeartbeat{}); err != nil {
				r.Fatal(err)
			}
		}
	}
}

func TestQueuedHeartbeatKeepsItsOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, openStore(t))
		defer r.stop()
		streams := r.registerMany(300)
		r.submitRounds(1, streams)
		if err := streams[0].Submit(t.Context(), session.Report{InFlight: 7}, &donav1.EndpointHeartbeat{}); err != nil {
			t.Fatal(err)
		}
		r.submitRounds(1, streams[1:])
		r.end(session.ByHost, streams[1])
		time.Sleep(beat / 2)
		if l := r.lease("e00"); l.GetInFlight() != 7 {
			t.Errorf("a queued heartbeat overwrote a later one: %v", l)
		}
		if l := r.lease("e01"); !l.GetDetached() {
			t.Errorf("a queued heartbeat was applied after End: %v", l)
		}
	})
}

func TestRejectedQueuedHeartbeatEndsItsStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, openStore(t))
		defer r.stop()
		streams := r.registerMany(300)
		r.plane.refuse = refusal.New(refusal.Aborted, "register again")
		r.submitRounds(1, streams[:1])
		time.Sleep(beat / 2)
		if !refusal.Is(streams[0].Err(), refusal.Aborted) || streams[1].Err() != nil {
			t.Errorf("errors of the rejected and of another stream: %v, %v", streams[0].Err(), streams[1].Err())
		}
	})
}

// The stored deadline is far ahead, and must not keep a lease whose End was not stored.
func TestDeferredLeaseExpiresAfterFailedEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, openStore(t))
		defer r.stop()
		streams := r.registerMany(300)
		r.submitRounds(2, streams)
		cancelled, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := streams[0].End(cancelled, session.Broken); err == nil {
			t.Fatal("End succeeded with a cancelled context")
		}
		r.submitRounds(2, streams[1:])
		r.want(300, "before the third missed heartbeat")
		r.submitRounds(1, streams[1:])
		time.Sleep(beat / 2)
		r.want(299, "after it")
	})
}

// sharedHosts starts two hosts on one store.
func sharedHosts(t *testing.T) (a, b *rig) {
	t.Helper()
	a = &rig{T: t, store: openStore(t), plane: &endpoints{}}
	b = new(*a)
	a.reg, b.reg = a.beside("a"), b.beside("b")
	a.run()
	b.run()
	return a, b
}

// A client that moves to another host leaves a silent stream behind.
func TestDeferredRenewalDoesNotExpireItsSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := sharedHosts(t)
		defer a.stop()
		defer b.stop()
		streams := a.registerMany(300)
		a.submitRounds(2, streams)
		time.Sleep(beat / 2)
		streams[0] = b.register("e00")
		a.submitRounds(15, streams)
		time.Sleep(beat / 2)
		b.want(300, "after the first stream's deadline")
	})
}

func TestDeferredLeasesOfADeadHostExpireOnTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := sharedHosts(t)
		defer b.stop()
		a.submitRounds(1, a.registerMany(300))
		time.Sleep(beat / 10)
		a.stop()
		time.Sleep(4*ttl - beat)
		b.want(300, "while the host may return")
		time.Sleep(beat + ttl + beat) // mass-failure protection adds one lease time
		b.want(0, "after four lease times and a freeze")
	})
}
