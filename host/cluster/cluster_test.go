package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
)

// link is one host's connection to the store.
type link struct {
	store.Store
	cut atomic.Bool
}

func (l *link) Update(ctx context.Context, d store.Durability, fn func(store.Tx) error) error {
	if l.cut.Load() {
		return store.ErrUnavailable
	}
	return l.Store.Update(ctx, d, fn)
}

func TestLeasedJobRunsOnOneHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := embedded.OpenMemory(embedded.Options{})
		defer s.Close()
		type term struct {
			host  string
			lease Lease
		}
		var active atomic.Pointer[term]
		run := func(ctx context.Context, host string) *link {
			l := &link{Store: s}
			go New(Options{Store: l, Shared: true, HostID: host}).RunLeased(ctx, "job", func(ctx context.Context, lease Lease) error {
				if other := active.Swap(&term{host, lease}); other != nil {
					t.Errorf("%s started while %s was running", host, other.host)
				}
				defer active.Store(nil)
				<-ctx.Done()
				return ctx.Err()
			})
			synctest.Wait()
			return l
		}
		after := func(d time.Duration, host string) Lease {
			t.Helper()
			time.Sleep(d)
			synctest.Wait()
			now := active.Load()
			if now == nil || now.host != host || s.View(t.Context(), now.lease.Check) != nil {
				t.Fatalf("running: %v, want %s with a valid lease", now, host)
			}
			return now.lease
		}
		ctx, stopB := context.WithCancel(t.Context())
		a := run(t.Context(), "a")
		run(ctx, "b")
		first := after(0, "a")
		a.cut.Store(true)
		time.Sleep(2 * leaseRenew)
		a.cut.Store(false)
		if after(time.Minute, "a") != first {
			t.Error("a short outage restarted the job")
		}
		a.cut.Store(true)
		after(leaseTTL+leaseRenew, "b")
		a.cut.Store(false)
		after(time.Minute, "b")
		stopB()
		after(leaseRenew, "a")
		if err := s.View(t.Context(), first.Check); !errors.Is(err, ErrLeaseLost) {
			t.Errorf("checking an earlier term: %v", err)
		}
	})
}

func TestDuplicateHostAlarmIsListedAndClears(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := embedded.OpenMemory(embedded.Options{})
		defer s.Close()
		var alarms alarm.Set
		for i := range 25 {
			alarms.Raise(fmt.Sprint("check/", i), "noise")
		}
		twin, stop := context.WithCancel(t.Context())
		for _, ctx := range []context.Context{t.Context(), twin} {
			go New(Options{Store: s, Shared: true, HostID: "a", Alarms: &alarms}).RunMembership(ctx, "addr", func() []string { return nil })
		}
		time.Sleep(time.Minute)
		if got := alarms.List(); len(got) != 22 || got[20] != "check: 5 more not shown" || !strings.HasPrefix(got[21], "duplicate host ID") {
			t.Errorf("alarms: %q", got)
		}
		stop()
		for i := range 24 {
			alarms.Clear(fmt.Sprint("check/", i))
		}
		time.Sleep(2 * memberGone)
		if got := alarms.List(); !slices.Equal(got, []string{"noise"}) {
			t.Errorf("alarms after the duplicate stopped: %q", got)
		}
	})
}

func TestSilentPeerAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := embedded.OpenMemory(embedded.Options{})
		defer s.Close()
		var alarms alarm.Set
		a, b := &link{Store: s}, &link{Store: s}
		ctx, stopB := context.WithCancel(t.Context())
		none := func() []string { return nil }
		go New(Options{Store: a, Shared: true, HostID: "a", Alarms: &alarms}).RunMembership(t.Context(), "addr", none)
		go New(Options{Store: b, Shared: true, HostID: "b"}).RunMembership(ctx, "addr", none)
		step := func(name string, cutA, cutB bool, d time.Duration, want int) {
			a.cut.Store(cutA)
			b.cut.Store(cutB)
			time.Sleep(d)
			synctest.Wait()
			if got := alarms.List(); len(got) != want || want > 0 && !strings.HasPrefix(got[0], "host b at addr") {
				t.Errorf("%s: %q", name, got)
			}
		}
		step("healthy", false, false, time.Minute, 0)
		step("store outage", true, true, time.Minute, 0)
		step("a reconnects first", false, true, 10*time.Second, 0)
		step("b stays down", false, true, 10*time.Second, 1)
		step("b returns", false, false, 2*memberBeat, 0)
		step("b is killed", false, true, 20*time.Second, 1)
		step("an hour later", false, true, time.Hour, 0)
		step("b returns again", false, false, time.Minute, 0)
		stopB()
		step("graceful stop", false, false, time.Minute, 0)
	})
}
