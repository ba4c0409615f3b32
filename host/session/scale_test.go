package session_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/storemeter"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// distant adds latency to every update.
type distant struct{ store.Store }

func (d distant) Update(ctx context.Context, durability store.Durability, fn func(store.Tx) error) error {
	time.Sleep(beat / 2)
	return d.Store.Update(ctx, durability, fn)
}

// A sweep that outlasts half a lease is not a pause, and needs few sequential commits.
func TestSweepOfManyServices(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const services = 640
		r := newRig(t, distant{openStore(t)})
		defer r.stop()
		var wg sync.WaitGroup
		for i := range services {
			wg.Go(func() {
				if _, err := r.reg.Register(t.Context(), session.Registration{Scope: fmt.Sprint("s", i), ID: "e", Payload: &donav1.EndpointHeartbeat{}}); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		time.Sleep(ttl + 12*beat/2)
		expired, freezes := r.counted("dona_session_leases_ended_total")["expired"], r.counted("dona_session_freezes_total")
		if expired != services || len(freezes) > 0 {
			t.Errorf("%v of %d leases expired in the time of 12 commits; freezes: %v", expired, services, freezes)
		}
	})
}

func TestHeartbeatsShareTransactions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		meter := &storemeter.Store{Store: openStore(t)}
		r := newRig(t, meter)
		defer r.stop()
		streams := r.registerMany(300)
		round := func() []error {
			time.Sleep(beat)
			meter.Updates.Store(0)
			errs := make([]error, len(streams))
			var wg sync.WaitGroup
			for i, s := range streams {
				wg.Go(func() { errs[i] = s.Beat(t.Context(), session.Report{}, &donav1.EndpointHeartbeat{}) })
			}
			wg.Wait()
			return errs
		}
		if err := errors.Join(round()...); err != nil || meter.Updates.Load() != 2 {
			t.Errorf("%d transactions, want 2 (error: %v)", meter.Updates.Load(), err)
		}

		before := time.Now()
		if r.beat(streams[1]); time.Since(before) != 0 {
			t.Error("an early heartbeat waited for a batch")
		}

		if err := meter.Update(t.Context(), store.Soft, func(tx store.Tx) error { return tx.Put("lease/service/checkout/e00", []byte{0xff}) }); err != nil {
			t.Fatal(err)
		}
		if errs := round(); !errors.Is(errs[0], store.ErrDamaged) || errors.Join(errs[1:]...) != nil {
			t.Errorf("only the corrupt lease should fail: %v", errors.Join(errs...))
		}
		if n, err := streams[2].End(t.Context(), session.Goodbye); err != nil || n != 2 {
			t.Errorf("%d heartbeats were counted, want 2 (error: %v)", n, err)
		}
	})
}

// A renewal that was not written lasts as long as one that was, also across a crash.
func TestDeferredRenewals(t *testing.T) {
	for _, crash := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, openStore(t))
			defer func() { r.stop() }()
			streams := r.registerMany(300)
			tick := time.Tick(beat)
			rounds := func(n int) {
				for range n {
					<-tick
					var wg sync.WaitGroup
					for _, s := range streams {
						wg.Go(func() {
							if err := s.Beat(t.Context(), session.Report{}, &donav1.EndpointHeartbeat{}); err != nil {
								t.Error(err)
							}
						})
					}
					wg.Wait()
				}
			}
			rounds(8)
			if n := r.lease("e299").GetHeartbeats(); n != 1 {
				t.Errorf("heartbeat %d was the last one written, want 1", n)
			}
			rounds(4)
			if l := r.lease("e299"); l.GetDeadlineMs() < time.Now().Add(ttl).UnixMilli() {
				t.Errorf("the stored deadline was not extended: %v", l)
			}
			if streams = streams[:299]; crash {
				r.stop()
				r = newRig(t, r.store)
				streams = r.registerMany(299)
			}
			rounds(2)
			time.Sleep(beat * 3 / 4)
			r.want(300, "just before the third missed heartbeat")
			rounds(1)
			time.Sleep(beat / 2)
			r.want(299, "just after it")
		})
	}
}
