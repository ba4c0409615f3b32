package failover

import (
	"cmp"
	"context"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/replication"
	"github.com/dodona-project/dodona/internal/process/polling"
)

const (
	// interval does not depend on checks.interval, because writes fail until the primary has moved.
	interval = time.Second
	// roundWait is how long a round waits for its checks. A slower result joins a later round.
	roundWait = interval / 2
)

// A Follower moves the primaries that follow a probe. Every host runs one.
type Follower struct {
	controller *Controller
	log        hclog.Logger

	mu       sync.Mutex
	services map[string]string // those that it follows, and their alarms
}

// NewFollower returns the follower of this host.
func NewFollower(c *Controller, log hclog.Logger) *Follower {
	return &Follower{controller: c, log: log, services: map[string]string{}}
}

// Alarms returns one for each service whose probe has selected no primary for a while.
func (f *Follower) Alarms() (alarms []alarm.Alarm) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for service, text := range f.services {
		if text != "" {
			alarms = append(alarms, alarm.Alarm{ID: service, Service: service, Text: "service " + service + ": " + text})
		}
	}
	alarm.Sort(alarms)
	return alarms
}

// Run returns nil when ctx has ended.
func (f *Follower) Run(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	for {
		var listed []store.Entry
		_ = f.controller.Store.View(ctx, func(tx store.ReadTx) (err error) { // the store has its own alarm
			listed, err = tx.Scan(connections.ByProbeIndex, 0, 0, 0)
			return err
		})
		f.mu.Lock()
		for _, entry := range listed {
			if _, followed := f.services[entry.Member]; !followed {
				f.services[entry.Member] = ""
				running.Go(func() { f.follow(ctx, entry.Member) })
			}
		}
		f.mu.Unlock()
		select {
		case <-ctx.Done():
			return nil
		case <-polling.Next(interval):
		}
	}
}

// follow returns when a service's primaries no longer follow its probe.
func (f *Follower) follow(ctx context.Context, service string) {
	ctx, cancel := context.WithCancel(ctx)
	w := &watch{Follower: f, service: service, busy: map[string]bool{}, results: make(chan check)}
	defer func() {
		cancel()
		w.checking.Wait()
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.services, service)
	}()
	tick := time.NewTicker(interval)
	defer tick.Stop()
	failing := false
	for ctx.Err() == nil {
		ended, err := w.round(ctx)
		if ended {
			return
		}
		if err != nil && !failing && ctx.Err() == nil {
			f.log.Warn("cannot follow the probe of a TCP service; retrying", "service", service, "error", err)
		}
		failing = err != nil
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
}

// A watch is the state of one service's loop.
type watch struct {
	*Follower
	service  string
	busy     map[string]bool // the endpoints with a check in flight
	results  chan check
	checking sync.WaitGroup
}

func (w *watch) round(ctx context.Context) (ended bool, _ error) {
	c := w.controller
	var s *scene
	if err := c.Store.View(ctx, func(tx store.ReadTx) (err error) {
		s, err = c.load(tx, w.service)
		return err
	}); err != nil {
		return false, err
	}
	if !s.rule.GetByProbe() {
		return true, c.Store.Update(ctx, store.Soft, w.forget)
	}
	checks := w.runChecks(ctx, s)
	var due bool
	var problems []string
	if err := c.Store.Update(ctx, store.Soft, func(tx store.Tx) (err error) {
		due, problems, err = w.record(tx, checks)
		return err
	}); err != nil {
		return false, err
	}
	w.setAlarm(strings.Join(problems, "; "))
	if !due {
		return false, nil
	}
	return false, w.move(ctx)
}

// runChecks gives each endpoint its own pace, so that one that hangs delays no other.
func (w *watch) runChecks(ctx context.Context, s *scene) (checks []check) {
	for _, t := range s.targets {
		if w.busy[t.ID] || !s.follows() {
			continue
		}
		w.busy[t.ID] = true
		w.checking.Go(func() {
			select {
			case w.results <- w.controller.check(ctx, s, t):
			case <-ctx.Done():
			}
		})
	}
	late := time.After(roundWait)
	for len(w.busy) > 0 {
		select {
		case done := <-w.results:
			delete(w.busy, done.target.ID)
			checks = append(checks, done)
		case <-late:
			return checks
		}
	}
	return checks
}

// read returns no elections if the setting has been turned off meanwhile.
func (w *watch) read(tx store.ReadTx) (evidence, []connections.Election, error) {
	s, err := w.controller.load(tx, w.service)
	if err != nil || !s.rule.GetByProbe() {
		return evidence{}, nil, err
	}
	e, evidenceErr := s.evidence(tx)
	elections, err := w.controller.Connections.Elections(tx, w.service, s.rule)
	return e, elections, cmp.Or(evidenceErr, err)
}

// record stores results, and reports whether a primary must move.
func (w *watch) record(tx store.Tx, checks []check) (due bool, problems []string, _ error) {
	e, elections, err := w.read(tx)
	if err != nil || len(elections) == 0 {
		return false, nil, err
	}
	for _, done := range checks {
		e.add(tx, done)
	}
	for _, election := range elections {
		e.markRivals(election)
		due = due || e.successor(election) != ""
	}
	e.record.TroubledMs = min(cmp.Or(e.record.TroubledMs, e.nowMs), e.nowMs)
	if len(e.problems(elections)) == 0 {
		e.record.TroubledMs = 0
	}
	return due, e.lastingProblems(elections), e.save(tx)
}

// move decides again within the switch's transaction, so that only one host makes it. As for an
// operator's switch, a replica of the store may have failed together with the database.
func (w *watch) move(ctx context.Context) error {
	c := w.controller
	var moved []string
	err := c.Store.Update(replication.Optional(ctx), store.Hard, func(tx store.Tx) error {
		moved = nil
		e, elections, err := w.read(tx)
		if err != nil || len(elections) == 0 || !e.follows() {
			return err
		}
		var rejected error
		for _, election := range elections {
			t, found := e.target(e.successor(election))
			if !found {
				continue
			}
			if err := c.Services.SetOut(tx, w.service, t.ID, t.RegisteredMs, false); err != nil {
				return err
			}
			err := c.Connections.Edit(tx, w.service).SetPrimary(c.Host, t.ID, "")
			if refusal.Is(err, refusal.Precondition) {
				rejected = err
				continue
			}
			if err != nil {
				return err
			}
			moved = append(moved, t.ID)
		}
		if len(moved) == 0 {
			return rejected
		}
		return nil
	})
	if err == nil && len(moved) > 0 {
		w.log.Info("the primary has followed the probe", "service", w.service, "primary", strings.Join(moved, ", "))
	}
	return err
}

func (w *watch) setAlarm(text string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if text != "" && w.services[w.service] == "" {
		w.log.Warn("the probe selects no primary", "service", w.service, "problem", text)
	}
	w.services[w.service] = text
}

// forget removes what is left after the setting or the service has been removed.
func (w *watch) forget(tx store.Tx) error {
	record, err := connections.Load(tx, w.service)
	if err != nil || record.Tcp.GetByProbe() {
		return err
	}
	return cmp.Or(tx.Delete(evidenceKey(w.service)), tx.IndexDelete(connections.ByProbeIndex, w.service))
}
