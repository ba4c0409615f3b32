// Package presence records where each caller is: the region that it declares in its watches, and
// its address. Clients need not repeat that in their reports, which may go to another host.
// It also audits the callers that lose contact or report nothing, as gaps in the record of calls.
//
// Package api feeds the [Tracker]. Package reports looks callers up, and package boundaries lists
// them to show the effect of a change.
package presence

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/state/regions"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/backoff"
	"github.com/dodona-project/dodona/internal/residency"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	// writeDelay collects the clients that connect together. It is well below the time after which
	// a client first reports.
	writeDelay    = 50 * time.Millisecond
	sweepInterval = 5 * time.Second
	// closedKept covers the report that a client sends while it shuts down.
	closedKept = 10 * time.Minute
)

// Origin is what places a caller.
type Origin struct {
	Region string // as it declares it
	IP     netip.Addr
}

// Place applies the regions to an origin.
func (o Origin) Place(table *regions.Table) regions.Place { return table.Caller(o.Region, o.IP) }

// Kind is how a client talks to the hosts.
type Kind int

// The kinds of client.
const (
	SDK     Kind = iota // it watches snapshots and, if it has a name, reports under it
	XDS                 // it watches through xDS
	Ingress             // a proxy's watch of the ingress rules; it watches each service as an SDK
)

// Client identifies a caller.
type Client struct {
	Origin
	Kind    Kind
	Name    string // empty = all clients that agree in the other fields count as one
	Service string // its own; empty = unknown
	// SilentSince is called when a watch ends. It returns when the client was last heard if its
	// connection has failed, and otherwise zero. Optional.
	SilentSince func() time.Time
}

// Hosts identifies the host processes that share the store.
type Hosts interface {
	Self() (host, process string)
	Running(tx store.ReadTx, host, process string) (running bool, lastSeen time.Time, err error)
}

// A Tracker has this host's clients in memory, and shares them through the store. A nil Tracker
// knows no clients.
type Tracker struct {
	store store.Store
	audit *audit.Log
	hosts Hosts
	wake  chan struct{}

	alarms   atomic.Pointer[[]string]
	problems *statev1.PresenceProblems // as last written; used only by Run

	mu      sync.Mutex
	clients map[string]*client // by name
	changed map[string]bool    // the clients whose records are outdated
}

type client struct {
	Client
	watches map[string]int // by service
	closed  bool           // it closed its latest watch itself
	oldest  uint64         // the lowest version that it has resumed from since the last write; 0 = none
	silent  time.Time      // since when a connection had been silent that has failed since the last write
	sweeps  int            // since it connected
	reports bool           // it is known to send reports

	place        regions.Place
	placeVersion uint64 // of the regions
}

// New returns a Tracker, which writes nothing until Run.
func New(st store.Store, log *audit.Log, hosts Hosts) *Tracker {
	return &Tracker{store: st, audit: log, hosts: hosts, wake: make(chan struct{}, 1), clients: map[string]*client{}, changed: map[string]bool{}}
}

// Join records a watch of a service by a client that has the given version of it, or 0. Call leave
// when the watch ends.
func (t *Tracker) Join(c Client, service string, version uint64) (leave func(closedByClient bool)) {
	if t == nil {
		return func(bool) {}
	}
	name := c.Name
	if c.Kind != SDK || name == "" { // no reporter's name has a space
		name = fmt.Sprintf("%d %s %s %s %s", c.Kind, c.Service, c.Region, c.IP, c.Name)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	known := t.clients[name]
	if known == nil {
		known = &client{watches: map[string]int{}}
		t.clients[name] = known
	}
	known.Client, known.placeVersion = c, 0
	known.watches[service]++
	if version != 0 && (known.oldest == 0 || version < known.oldest) {
		known.oldest = version
	}
	t.markChanged(name)
	return func(closedByClient bool) {
		var silent time.Time
		if c.SilentSince != nil {
			silent = c.SilentSince()
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		known.silent = cmp.Or(known.silent, silent)
		known.watches[service]--
		if known.watches[service] == 0 {
			delete(known.watches, service)
		}
		known.closed = closedByClient
		t.markChanged(name)
	}
}

// markChanged requires t.mu.
func (t *Tracker) markChanged(name string) {
	t.changed[name] = true
	select {
	case t.wake <- struct{}{}:
	default:
	}
}

// Find returns the origin of a reporter that watches on this host.
func (t *Tracker) Find(reporter string) (origin Origin, found bool) {
	if t == nil {
		return Origin{}, false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.clients[reporter]; c != nil {
		return c.Origin, true
	}
	return Origin{}, false
}

// Run keeps the records up to date until ctx ends. What fails is repeated with the next sweep; the
// store has its own alarm.
func (t *Tracker) Run(ctx context.Context) error {
	tick := time.NewTicker(sweepInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.wake:
			if backoff.Sleep(ctx, writeDelay) == nil {
				t.writeChanged(ctx)
			}
		case <-tick.C:
			t.writeChanged(ctx)
			_ = t.sweep(ctx)
		}
	}
}

// update is the state of a client on this host, for its record.
type update struct {
	Client
	name     string
	services []string // empty if it has left
	closed   bool
	oldest   uint64
	silent   time.Time
}

func (t *Tracker) takeChanged() (updates []update) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for name := range t.changed {
		c := t.clients[name]
		updates = append(updates, update{c.Client, name, slices.Sorted(maps.Keys(c.watches)), c.closed, c.oldest, c.silent})
		c.oldest, c.silent = 0, time.Time{}
	}
	clear(t.changed)
	return updates
}

func (t *Tracker) writeChanged(ctx context.Context) {
	var err error
	for batch := range slices.Chunk(t.takeChanged(), clientsPerTx) {
		if err == nil {
			err = t.update(ctx, func(w *writer) error { return w.writeClients(batch) })
		}
		if err != nil {
			t.retry(batch)
		}
	}
}

func (t *Tracker) retry(batch []update) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, u := range batch {
		t.changed[u.name] = true
		c := t.clients[u.name]
		c.oldest, c.silent = cmp.Or(u.oldest, c.oldest), cmp.Or(u.silent, c.silent)
	}
}

// writer is one transaction of a Tracker.
type writer struct {
	tx      store.Tx
	table   *regions.Table
	self    string // this process in hostsIndex
	process string
	gaps    []residency.Gap
}

// update runs fn, and audits the gaps that it finds.
func (t *Tracker) update(ctx context.Context, fn func(w *writer) error) error {
	host, process := t.hosts.Self()
	return t.store.Update(ctx, store.Soft, func(tx store.Tx) error {
		table, err := regions.Load(tx)
		if err != nil {
			return err
		}
		w := &writer{tx: tx, table: table, self: host + " " + process, process: process}
		if err := fn(w); err != nil || len(w.gaps) == 0 {
			return err
		}
		pending, err := t.audit.Pending(tx, audit.HostChain, "host:"+host)
		if err != nil {
			return err
		}
		for _, gap := range w.gaps {
			pending.Counts().ResidencyGap(gap)
		}
		return pending.Save(tx)
	})
}

// gap audits a caller's gap that began at sinceMS, unless no region is defined.
func (w *writer) gap(reason residency.Reason, service string, origin Origin, sinceMS int64) {
	if w.table.Defined() {
		longest := uint64(max(w.tx.Now().UnixMilli()-sinceMS, 0))
		w.gaps = append(w.gaps, residency.Gap{Reason: reason, Caller: service, CallerRegion: origin.Place(w.table).Region, Count: 1, LongestMS: longest})
	}
}

func (w *writer) writeClients(batch []update) error {
	keys := make([]string, len(batch))
	for i, u := range batch {
		keys[i] = Key(u.name)
	}
	if _, err := w.tx.GetMany(keys...); err != nil {
		return err
	}
	for _, u := range batch {
		if err := w.writeClient(u); err != nil {
			return err
		}
	}
	return w.tx.IndexPut(hostsIndex, w.self, 0)
}

func (w *writer) writeClient(u update) error {
	member := memberOf(u.name)
	old, err := load(w.tx, member)
	if err != nil {
		return err
	}
	record := &statev1.Presence{Service: u.Service, Region: u.Region, Ingress: u.Kind == Ingress, Sessions: otherSessions(old, w.process)}
	if u.IP.IsValid() {
		record.Address = u.IP.String()
	}
	left := w.tx.Now()
	if !u.silent.IsZero() {
		left = left.Add(-time.Since(u.silent))
	}
	if missed := w.table.MissedRule(nil, u.oldest); old != nil && missed != 0 { // it was running before
		w.gap(residency.Outdated, u.Service, u.Origin, missed)
	}
	if len(u.services) > 0 {
		record.Sessions = append(record.Sessions, &statev1.PresenceSession{Process: w.process, Services: u.services})
	}
	switch {
	case old.GetAudited():
		w.gap(residency.Reconnected, u.Service, u.Origin, old.MissingMs)
	case old.GetMissingMs() != 0:
		w.auditAbsence(u, time.UnixMilli(old.MissingMs))
	case len(record.Sessions) > 0: // it may have returned before its old connection timed out
		w.auditAbsence(u, left)
	}
	return w.save(member, record, u.closed, left)
}

// auditAbsence records an absence that has ended before a sweep noticed it, unless it was brief.
func (w *writer) auditAbsence(u update, since time.Time) {
	if w.tx.Now().Sub(since) >= moveTime {
		w.gap(residency.Disconnected, u.Service, u.Origin, since.UnixMilli())
		w.gap(residency.Reconnected, u.Service, u.Origin, since.UnixMilli())
	}
}

func otherSessions(record *statev1.Presence, process string) []*statev1.PresenceSession {
	return slices.DeleteFunc(slices.Clone(record.GetSessions()), func(s *statev1.PresenceSession) bool { return s.Process == process })
}

// save writes a record. If it has no session, the client left at the given time.
func (w *writer) save(member string, record *statev1.Presence, closedByClient bool, left time.Time) error {
	index, score := connectedIndex, int64(0)
	switch {
	case len(record.Sessions) > 0:
	case record.Ingress, closedByClient && !w.table.Defined():
		return list(w.tx, member, "", 0)
	case closedByClient:
		index, score = endedIndex, left.Add(closedKept).UnixMilli()
	default:
		record.MissingMs = left.UnixMilli()
		index, score = missingIndex, record.MissingMs
	}
	if err := list(w.tx, member, index, score); err != nil {
		return err
	}
	return store.Save(w.tx, clientKey(member), record)
}
