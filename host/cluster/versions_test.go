package cluster

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// runPeer sends the heartbeats of another host until stop is called. A graceful stop removes its record.
func runPeer(t *testing.T, s store.Store, version string, format uint32) (stop func(graceful bool)) {
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		for ctx.Err() == nil {
			_ = s.Update(ctx, store.Soft, func(tx store.Tx) error {
				now := tx.Now().UnixMilli()
				return errors.Join(tx.IndexPut(memberIndex, "peer", uint64(now)),
					store.Save(tx, memberKey("peer"), &statev1.HostRecord{Id: "peer", Version: version, Format: format, SeenMs: now}))
			})
			select {
			case <-ctx.Done():
			case <-time.After(memberBeat):
			}
		}
	}()
	synctest.Wait()
	return func(graceful bool) {
		cancel()
		synctest.Wait()
		if !graceful {
			return
		}
		if err := s.Update(t.Context(), store.Soft, func(tx store.Tx) error { return removeMember(tx, "peer") }); err != nil {
			t.Fatal(err)
		}
	}
}

func withStore(t *testing.T, test func(t *testing.T, s store.Store)) {
	synctest.Test(t, func(t *testing.T) {
		s := embedded.OpenMemory(embedded.Options{})
		defer func() { _ = s.Close() }()
		test(t, s)
	})
}

func TestAHostJoinsOnlyWithinOneMinorVersion(t *testing.T) {
	for version, fix := range map[string]string{"0.11.0-dev": "", "0.13.2": "", "0.10.0": "stop that host", "0.14.0": "upgrade this host"} {
		withStore(t, func(t *testing.T, s store.Store) {
			var alarms alarm.Set
			n := New(Options{Store: s, Shared: true, HostID: "self", Version: "0.12.0", Alarms: &alarms})
			go func() { _ = n.WatchVersions(t.Context()) }()
			stop := runPeer(t, s, version, store.Format)
			err := n.CheckVersions(t.Context())
			listed := strings.Join(alarms.List(), "\n")
			if refused := errors.Is(err, store.ErrRefused); refused != (fix != "") || refused != (listed != "") {
				t.Fatalf("%s: got %v and the alarms %q", version, err, listed)
			}
			if err != nil && (!strings.Contains(err.Error(), fix) || !strings.Contains(listed, version+" and this host 0.12.0")) {
				t.Errorf("%s: got %v and the alarms %q", version, err, listed)
			}
			stop(false)
			if err := n.CheckVersions(t.Context()); err != nil {
				t.Errorf("%s: after it was killed: %v", version, err)
			}
			time.Sleep(time.Minute)
			if left := alarms.List(); len(left) != 0 {
				t.Errorf("%s: the alarms remain: %v", version, left)
			}
		})
	}
}

func TestAnUnsupportedHostBlocksNoRestartOfTheOthers(t *testing.T) {
	for other, joins := range map[string]bool{"0.12.7": true, "0.11.0": false} {
		withStore(t, func(t *testing.T, s store.Store) {
			running := New(Options{Store: s, Shared: true, HostID: "other", Version: other})
			ctx, stop := context.WithCancel(t.Context())
			go func() { _ = running.RunMembership(ctx, "", func() []string { return nil }) }()
			runPeer(t, s, "0.10.0", store.Format)
			err := New(Options{Store: s, Shared: true, HostID: "self", Version: "0.12.0"}).CheckVersions(t.Context())
			if (err == nil) != joins {
				t.Errorf("beside %s: got %v", other, err)
			}
			stop()
			synctest.Wait()
		})
	}
}

// earlierFormat is a store that has format 1 until it is raised.
type earlierFormat struct {
	store.Store
	raised atomic.Bool
}

func (s *earlierFormat) Info() store.Info {
	info := s.Store.Info()
	if !s.raised.Load() {
		info.Format = 1
	}
	return info
}

func (s *earlierFormat) runHost(t *testing.T) (u *FormatUpgrade, stop func()) {
	u = NewFormatUpgrade(New(Options{Store: s, Shared: true, HostID: "self"}), func(context.Context) error {
		s.raised.Store(true)
		return nil
	})
	ctx, stop := context.WithCancel(t.Context())
	go func() { _ = u.Run(ctx) }()
	synctest.Wait()
	return u, stop
}

func TestTheFormatIsRaisedADayAfterTheLastOlderHost(t *testing.T) {
	// Each case runs an hour after the first current host has started, and returns the remaining wait.
	for name, act := range map[string]func(t *testing.T, s store.Store, restart func(after time.Duration)) time.Duration{
		"alone": func(*testing.T, store.Store, func(time.Duration)) time.Duration { return 23 * time.Hour },
		"a current peer": func(t *testing.T, s store.Store, _ func(time.Duration)) time.Duration {
			runPeer(t, s, "0.10.0", store.Format)
			return 23 * time.Hour
		},
		"an older host stays for over a day": func(t *testing.T, s store.Store, _ func(time.Duration)) time.Duration {
			stop := runPeer(t, s, "0.3.0", 0)
			time.Sleep(25 * time.Hour)
			stop(true)
			return formatWait
		},
		"an older host is killed": func(t *testing.T, s store.Store, _ func(time.Duration)) time.Duration {
			runPeer(t, s, "0.3.0", 0)(false)
			return formatWait
		},
		"a restart": func(_ *testing.T, _ store.Store, restart func(time.Duration)) time.Duration {
			restart(20 * time.Second)
			return 23 * time.Hour
		},
		"a second upgrade after going back": func(_ *testing.T, _ store.Store, restart func(time.Duration)) time.Duration {
			restart(72 * time.Hour)
			return formatWait
		},
	} {
		t.Run(name, func(t *testing.T) {
			withStore(t, func(t *testing.T, inner store.Store) {
				s := &earlierFormat{Store: inner}
				u, stop := s.runHost(t)
				time.Sleep(time.Hour)
				remaining := act(t, s, func(after time.Duration) {
					stop()
					time.Sleep(after)
					u, stop = s.runHost(t)
				})
				defer stop()
				time.Sleep(remaining - time.Minute)
				if left := time.Until(u.Due()); s.raised.Load() || left.Abs() > 2*time.Minute {
					t.Fatalf("a minute before the end: raised is %t, and it is due in %s", s.raised.Load(), left)
				}
				time.Sleep(2 * time.Minute)
				if !s.raised.Load() || !u.Due().IsZero() {
					t.Fatalf("after the end: raised is %t, and it is due at %s", s.raised.Load(), u.Due())
				}
				s.raised.Store(false) // a failover has lost it
				time.Sleep(2 * memberBeat)
				if !s.raised.Load() && u.Due().IsZero() {
					t.Error("the upgrade did not resume after a failover")
				}
			})
		})
	}
}
