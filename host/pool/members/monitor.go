package members

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/process/backoff"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	pollEvery    = 2 * time.Second
	silentAfter  = 15 * time.Second // below the 20 s for which a silent worker stays registered at least
	missingAfter = 30 * time.Second
	// reconnectTime replaces missingAfter if the member went silent while this host or its store was down.
	reconnectTime = 90 * time.Second
	keepMissing   = 24 * time.Hour
	maxDeparted   = 1_000 // records of members that are no longer registered
	maxWrites     = 128   // of one poll
)

// A Monitor persists which members have disappeared, and reports them in alarms, logs and metrics.
type Monitor struct {
	store  store.Store
	log    hclog.Logger
	latest atomic.Pointer[census]

	// By the store's clock. Only Run uses them.
	watchingSince time.Time // the start of an unbroken series of polls
	polledAt      time.Time
}

// A census is the result of one poll.
type census struct {
	now     time.Time
	members []*member
}

// NewMonitor registers the sources of its alarms.
func NewMonitor(st store.Store, alarms *alarm.Set, log hclog.Logger) *Monitor {
	m := &Monitor{store: store.Prioritized(st, store.Critical), log: log}
	m.latest.Store(&census{})
	for kind, source := range kindNames {
		alarms.Poll(source, func() []alarm.Alarm { return m.latest.Load().alarms(kind) })
	}
	return m
}

// Run polls until ctx ends, and returns nil.
func (m *Monitor) Run(ctx context.Context) error {
	for {
		if err := m.poll(ctx); err != nil {
			m.log.Debug("cannot check for missing gateways and checkers", "error", err) // the store reports its own state
		}
		if backoff.Sleep(ctx, pollEvery) != nil {
			return nil //nolint:nilerr // a shutdown is not a failure
		}
	}
}

func (m *Monitor) poll(ctx context.Context) error {
	var c census
	var changes []change
	read := func(tx store.ReadTx) error {
		all, err := loadAll(tx)
		if err != nil {
			return err
		}
		c.now = tx.Now()
		m.observe(c.now)
		c.members, changes = m.decide(all, c.now)
		return nil
	}
	err := m.store.View(ctx, read)
	if err == nil && len(changes) > 0 {
		err = m.store.Update(ctx, store.Soft, func(tx store.Tx) error { return apply(tx, changes) })
	}
	if err == nil {
		m.logChanges(m.latest.Swap(&c), &c)
	}
	return err
}

// observe notes since when this host could have received reports.
func (m *Monitor) observe(now time.Time) {
	if now.Sub(m.polledAt) >= silentAfter {
		m.watchingSince = now
	}
	m.polledAt = now
}

// A change replaces a member's record. Either side is nil if there is no record.
type change struct {
	name     string
	from, to *statev1.MemberRecord
}

// decide returns the members that stay listed, and the changes to their records.
func (m *Monitor) decide(all []*member, now time.Time) (kept []*member, changes []change) {
	evicted := oldestDeparted(all)
	for _, one := range all {
		var next *statev1.MemberRecord
		if !evicted[one] {
			next = m.advance(one, now)
		}
		if !proto.Equal(one.stored, next) {
			changes = append(changes, change{one.name(), one.stored, next})
		}
		if next != nil || one.renewed != 0 {
			kept = append(kept, one)
		}
	}
	return listed(kept), changes[:min(len(changes), maxWrites)]
}

// oldestDeparted selects the records beyond maxDeparted.
func oldestDeparted(all []*member) map[*member]bool {
	departed := slices.DeleteFunc(slices.Clone(all), func(m *member) bool { return m.renewed != 0 })
	slices.SortStableFunc(departed, func(a, b *member) int { return cmp.Compare(a.SeenMs, b.SeenMs) })
	oldest := map[*member]bool{}
	for _, m := range departed[:max(len(departed)-maxDeparted, 0)] {
		oldest[m] = true
	}
	return oldest
}

// advance updates a member, and returns the record that it requires, if any.
func (m *Monitor) advance(one *member, now time.Time) *statev1.MemberRecord {
	silence := one.silence(now)
	if silence < silentAfter {
		if one.Process == "" {
			return nil // its registration describes it
		}
		return one.MemberRecord
	}
	quiet := expected(one.MemberRecord)
	if one.renewed == 0 && (quiet || silence > keepMissing) {
		return nil
	}
	one.markSilent()
	if !quiet && !one.fenced && m.overdue(one, now) {
		one.Missing = true
	}
	return one.MemberRecord
}

func (m *Monitor) overdue(one *member, now time.Time) bool {
	seenByThisHost := one.SeenMs >= m.watchingSince.UnixMilli()
	hadTime := seenByThisHost || now.Sub(m.watchingSince) >= reconnectTime
	return hadTime && one.silence(now) >= missingAfter
}

// apply skips a record that a heartbeat, an operator or another host has changed since it was read.
func apply(tx store.Tx, changes []change) error {
	var keys []string
	for _, c := range changes {
		keys = append(keys, recordKey(c.name))
	}
	if _, err := tx.GetMany(keys...); corruption.Ignore(err) != nil {
		return err
	}
	for _, c := range changes {
		current := new(statev1.MemberRecord)
		err := corruption.LoadOrEmpty(tx, recordKey(c.name), current)
		switch {
		case err != nil:
		case !proto.Equal(current, cmp.Or(c.from, &statev1.MemberRecord{})):
		case c.to == nil:
			err = remove(tx, c.name)
		default:
			err = save(tx, c.to)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
