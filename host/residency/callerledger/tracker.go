// Package callerledger records where each caller is, and accounts for it from its first watch to its end.
//
// A Presence record says on which hosts a client watches, and what places it. Clients need not
// repeat that in their reports, which may go to another host.
//
// The ledger has a Caller record for each caller, and its latest account is in its fence. A caller is
// accounted for up to some time, and is an open gap from there on. The gap disappears if the caller
// proves that the store has all of its calls, and otherwise goes into the audit log when it closes.
//
// Package api feeds the [Tracker]. Package reports looks callers up and passes on their accounts, and
// package boundaries lists them to show the effect of a change.
package callerledger

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/process/backoff"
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

func (o Origin) address() string {
	if !o.IP.IsValid() {
		return ""
	}
	return o.IP.String()
}

// Kind is how a client talks to the hosts.
type Kind int

// The kinds of client.
const (
	SDK     Kind = iota // it watches snapshots and, if it has a name, reports under it
	XDS                 // it watches through xDS
	Ingress             // a proxy's watch of the ingress rules, which choose no endpoint; it watches each service as an SDK
)

// Client identifies a caller.
type Client struct {
	Origin
	Kind         Kind
	Name         string // empty = all clients that agree in the other fields count as one
	Service      string // its own; empty = unknown
	Listener     string // its listener ID, qualified like Name; empty = it replaces no other client
	SendsAccount bool
	WithoutMTLS  bool // it cannot call the service of this watch over mTLS
	// SilentSince is called when a watch ends. It returns when the client was last heard if its
	// connection has failed, and otherwise zero. Optional.
	SilentSince func() time.Time
}

// reporter returns the name under which the client reports, or "".
func (c Client) reporter() string {
	if c.Kind != SDK {
		return ""
	}
	return c.Name
}

func (c Client) key() string { // no reporter's name has a space
	if name := c.reporter(); name != "" {
		return name
	}
	return fmt.Sprintf("%d %s %s %s %s", c.Kind, c.Service, c.Region, c.IP, c.Name)
}

func (c Client) callerKind() statev1.Caller_Kind {
	switch {
	case c.Kind == XDS:
		return statev1.Caller_KIND_XDS
	case c.SendsAccount && c.reporter() != "":
		return statev1.Caller_KIND_ACCOUNTED
	}
	return statev1.Caller_KIND_UNSPECIFIED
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

	alarms atomic.Pointer[[]string]
	looser atomic.Pointer[[]looserGroup]
	denied atomic.Pointer[[]*statev1.DeniedCaller]

	// Only Run uses these.
	problems *statev1.PresenceProblems // as last written
	reviewed time.Time                 // when every caller was last reviewed

	mu        sync.Mutex
	clients   map[string]*client // by key
	changed   map[string]bool    // the clients whose records are outdated
	confirmed map[string]bool    // the clients that have newer snapshots than their records say
}

type client struct {
	Client
	watches map[string]watch // by service; one that has ended stays until that is written
	changes uint64
	joined  time.Time // when its first watch since the last write began; zero = none has
	heard   time.Time
	closed  bool // it closed its latest watch itself

	place        regions.Place
	placeVersion uint64 // of the regions
}

type watch struct {
	streams int
	closed  bool   // the client closed the latest one itself
	version uint64 // its snapshot is no older; 0 = it has none
	stored  uint64 // the version in its record

	primaryEpoch uint64 // the latest that it has confirmed
	withoutMTLS  bool
}

// New returns a Tracker, which writes nothing until Run.
func New(st store.Store, log *audit.Log, hosts Hosts) *Tracker {
	return &Tracker{
		store: st, audit: log, hosts: hosts, wake: make(chan struct{}, 1),
		clients: map[string]*client{}, changed: map[string]bool{}, confirmed: map[string]bool{},
	}
}

// Join records a watch of a service by a client that has the given version of it, or 0. Call leave
// when the watch ends.
func (t *Tracker) Join(c Client, service string, version uint64) (leave func(closedByClient bool)) {
	if t == nil {
		return func(bool) {}
	}
	key := c.key()
	t.mu.Lock()
	defer t.mu.Unlock()
	known := t.clients[key]
	if known == nil {
		known = &client{watches: map[string]watch{}}
		t.clients[key] = known
	}
	known.Client, known.placeVersion = c, 0
	known.heard = time.Now()
	known.joined = cmp.Or(known.joined, known.heard)
	w := known.watches[service]
	w.streams++
	w.withoutMTLS = c.WithoutMTLS
	w.version = oldest(w.version, version)
	known.watches[service] = w
	t.markChanged(key)
	return func(closedByClient bool) { t.leave(c, service, closedByClient) }
}

func (t *Tracker) leave(c Client, service string, closedByClient bool) {
	var heard time.Time
	if closedByClient {
		heard = time.Now()
	} else if c.SilentSince != nil {
		heard = c.SilentSince()
	}
	key := c.key()
	t.mu.Lock()
	defer t.mu.Unlock()
	known := t.clients[key]
	if heard.After(known.heard) {
		known.heard = heard
	}
	w := known.watches[service]
	w.streams--
	w.closed, known.closed = closedByClient, closedByClient
	known.watches[service] = w
	t.markChanged(key)
}

// oldest returns the lower of two versions, where 0 is none.
func oldest(a, b uint64) uint64 { return min(cmp.Or(a, b), cmp.Or(b, a)) }

// Sending notes a snapshot that is about to be sent. If it is the client's first, the client will
// have no older one.
func (t *Tracker) Sending(c Client, service string, version uint64) {
	if t == nil || version == 0 {
		return
	}
	key := c.key()
	t.mu.Lock()
	defer t.mu.Unlock()
	if w, found := t.watchOf(key, service); found && w.version == 0 {
		w.version = version
		t.clients[key].watches[service] = w
		t.markChanged(key)
	}
}

// Confirm notes that a client of this host routes by a version. For an SDK, only c.Name is needed.
func (t *Tracker) Confirm(c Client, service string, version uint64) {
	if t == nil {
		return
	}
	key := c.key()
	t.mu.Lock()
	defer t.mu.Unlock()
	w, found := t.watchOf(key, service)
	if !found || version <= w.version {
		return
	}
	w.version = version
	known := t.clients[key]
	known.watches[service] = w
	if known.callerKind() != statev1.Caller_KIND_ACCOUNTED { // an account has the version
		t.confirmed[key] = true
		t.signal()
	}
}

// watchOf requires t.mu.
func (t *Tracker) watchOf(key, service string) (w watch, found bool) {
	if c := t.clients[key]; c != nil {
		w, found = c.watches[service]
	}
	return w, found
}

// markChanged requires t.mu.
func (t *Tracker) markChanged(key string) {
	t.changed[key] = true
	t.clients[key].changes++
	t.signal()
}

func (t *Tracker) signal() {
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
			// A client that has just shut down would otherwise be missing.
			last, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
			t.writeChanged(last)
			cancel()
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

// An update is a copy of a client's state, for its records.
type update struct {
	client
	key string
}

func (t *Tracker) copyOf(keys map[string]bool) (updates []update) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for key := range keys {
		u := update{*t.clients[key], key}
		u.watches = maps.Clone(u.watches)
		updates = append(updates, u)
	}
	return updates
}

// written forgets what the store now has, unless the client has changed again.
func (t *Tracker) written(batch []update) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, u := range batch {
		c := t.clients[u.key]
		if c.changes != u.changes {
			continue
		}
		delete(t.changed, u.key)
		c.joined = time.Time{}
		for service, w := range c.watches {
			w.stored = u.watches[service].version
			c.watches[service] = w
		}
		maps.DeleteFunc(c.watches, func(_ string, w watch) bool { return w.streams == 0 })
		if len(c.watches) == 0 {
			delete(t.clients, u.key)
			delete(t.confirmed, u.key)
		}
	}
}
