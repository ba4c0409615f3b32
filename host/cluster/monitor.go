package cluster

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	monitorInterval = 500 * time.Millisecond
	monitorTimeout  = time.Second
	// outageAfter is how long reads must fail before clients are sent to another host, and
	// how often that is repeated. Shorter faults, such as most failovers, interrupt nothing.
	outageAfter = 2 * time.Second
)

// A Monitor tracks whether this host can keep its clients' configuration up to date from
// its store. A nil Monitor always can.
type Monitor struct {
	store  store.Store
	shared bool // only a shared store can be down

	down     atomic.Bool
	adopted  atomic.Uint64 // the generation of the newest adoption seen
	released atomic.Uint64 // the newest generation that needs no release

	mu        sync.Mutex
	interrupt context.Context
	cancel    context.CancelFunc
}

func newMonitor(s store.Store, shared bool) *Monitor {
	m := &Monitor{store: s, shared: shared}
	m.interrupt, m.cancel = context.WithCancel(context.Background())
	return m
}

// Down reports whether the store has been unreadable for a while.
func (m *Monitor) Down() bool { return m != nil && m.down.Load() }

// Held reports whether the store was adopted and has not been released. It is true as soon
// as adopted data can be read, so checking it before a send keeps that data from clients. It is
// also true for a foreign embedded store, because what the host has cached of that is outdated.
func (m *Monitor) Held() bool {
	if m == nil {
		return false
	}
	info := m.store.Info()
	if a := info.Adoption; a != nil {
		m.adopted.Store(a.Generation)
	}
	return m.awaitsRelease() || !m.shared && strings.HasPrefix(info.State, "foreign")
}

func (m *Monitor) awaitsRelease() bool { return m.adopted.Load() > m.released.Load() }

// OnInterrupt calls f, unless stop is called first, when a stream of configuration has to
// end because the store is down or held.
func (m *Monitor) OnInterrupt(f func()) (stop func() bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return context.AfterFunc(m.interrupt, f)
}

// Alarms reports a missing release.
func (m *Monitor) Alarms() []alarm.Alarm {
	if !m.Held() || !m.awaitsRelease() {
		return nil
	}
	return []alarm.Alarm{{
		Text:   "the store was adopted, so clients keep their previous configuration and get no updates; restore yours, then run dona store release",
		Remedy: &alarm.Remedy{Kind: donav1.Alert_REMEDY_RELEASE_STORE},
	}}
}

// Start reads the release before the host serves, so that a store that was adopted long ago is not
// held again until the first poll. It stays held if that fails.
func (m *Monitor) Start(ctx context.Context) {
	if m.Held() {
		_ = m.refresh(ctx)
	}
}

// Run polls the store until ctx ends.
func (m *Monitor) Run(ctx context.Context) error {
	tick := time.NewTicker(monitorInterval)
	defer tick.Stop()
	var failingSince, interrupted time.Time
	for {
		if m.refresh(ctx) == nil || !m.shared {
			failingSince = time.Time{}
		} else if failingSince.IsZero() {
			failingSince = time.Now()
		}
		m.down.Store(!failingSince.IsZero() && time.Since(failingSince) >= outageAfter)
		if (m.Down() || m.Held()) && time.Since(interrupted) >= outageAfter {
			interrupted = time.Now()
			m.interruptStreams()
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

func (m *Monitor) interruptStreams() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.cancel()
	m.interrupt, m.cancel = context.WithCancel(context.Background())
}

// refresh reads whether the newest adoption has been released.
func (m *Monitor) refresh(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, monitorTimeout)
	defer cancel()
	var record statev1.Adopted
	err := m.store.View(ctx, func(tx store.ReadTx) error {
		record.Reset()
		_, err := store.Load(tx, adoptedKey, &record)
		return err
	})
	if err == nil && !record.Held && record.Generation != 0 {
		m.released.Store(record.Generation)
	}
	return err
}
