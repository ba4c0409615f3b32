package callerledger

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// writer is one transaction of a Tracker.
type writer struct {
	*Book
	self    string // this process in hostsIndex
	process string
}

// update runs fn in a best-effort transaction, and audits the gaps that it finds.
func (t *Tracker) update(ctx context.Context, fn func(w *writer) error) error {
	return t.updateIn(ctx, t.store, store.Soft, fn)
}

func (t *Tracker) updateIn(ctx context.Context, st store.Store, durability store.Durability, fn func(w *writer) error) error {
	host, process := t.hosts.Self()
	return st.Update(ctx, durability, func(tx store.Tx) error {
		book, err := OpenBook(tx)
		if err != nil {
			return err
		}
		if err := fn(&writer{book, host + " " + process, process}); err != nil {
			return err
		}
		if err := book.AppendLongGaps(t.audit, "host:"+host); err != nil || len(book.Gaps()) == 0 {
			return err
		}
		pending, err := t.audit.Pending(tx, audit.HostChain, "host:"+host)
		if err != nil {
			return err
		}
		for _, gap := range book.Gaps() {
			pending.Counts().ResidencyGap(gap)
		}
		return pending.Save(tx)
	})
}

func (t *Tracker) writeChanged(ctx context.Context) {
	t.markNewRules(ctx)
	for batch := range slices.Chunk(t.copyOf(t.changed), clientsPerTx) {
		if t.update(ctx, func(w *writer) error { return w.writeClients(batch) }) != nil {
			return
		}
		t.written(batch)
	}
}

// markNewRules selects the clients that have confirmed a rule which their records lack. Most new
// snapshots change no rule, and are not worth a write.
func (t *Tracker) markNewRules(ctx context.Context) {
	confirmed := t.copyOf(t.confirmed)
	if len(confirmed) == 0 {
		return
	}
	var newest map[string]uint64
	if t.store.View(ctx, func(tx store.ReadTx) (err error) {
		newest, err = ruleVersions(tx, confirmed)
		return err
	}) != nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, u := range confirmed {
		if maps.Equal(u.watches, t.clients[u.key].watches) {
			delete(t.confirmed, u.key)
		}
		for service, w := range u.watches {
			lacksRule := w.stored == 0 || w.stored < newest[service]
			if lacksRule && w.version > w.stored {
				t.markChanged(u.key)
			}
		}
	}
}

// ruleVersions returns the lowest version with the current rules, for each service that the clients watch.
func ruleVersions(tx store.ReadTx, clients []update) (map[string]uint64, error) {
	table, err := regions.Load(tx)
	if err != nil || !table.Defined() {
		return nil, corruption.Ignore(err)
	}
	versions := map[string]uint64{}
	var keys []string
	for _, u := range clients {
		for service := range u.watches {
			if versions[service] == 0 {
				versions[service] = table.Version()
				keys = append(keys, regions.PolicyKey(service))
			}
		}
	}
	if _, err := tx.GetMany(keys...); err != nil {
		return nil, err
	}
	for service := range versions {
		var policy statev1.Policy
		if err := corruption.LoadOrEmpty(tx, regions.PolicyKey(service), &policy); err != nil {
			return nil, err
		}
		versions[service] = max(table.Version(), policy.RuleAfterVersion+1)
	}
	return versions, nil
}

func (w *writer) writeClients(batch []update) error {
	var keys []string
	for _, u := range batch {
		keys = append(keys, Keys(u.key)...)
		for service := range u.watches {
			if w.table != nil && u.Kind != Ingress {
				keys = append(keys, regions.PolicyKey(service))
			}
		}
	}
	slices.Sort(keys)
	if _, err := w.tx.GetMany(slices.Compact(keys)...); err != nil {
		return err
	}
	for _, u := range batch {
		if err := w.writeClient(u); err != nil {
			return err
		}
	}
	return w.tx.IndexPut(hostsIndex, w.self, keepsLedger)
}

func (w *writer) writeClient(u update) error {
	member := memberOf(u.key)
	old, err := load(w.tx, member)
	if err != nil {
		return err
	}
	record := &statev1.Presence{Service: u.Service, Region: u.Region, Address: u.address(), Ingress: u.Kind == Ingress, Sessions: otherSessions(old, w.process)}
	ended := func(service string) bool { return u.watches[service].streams == 0 }
	if services := slices.DeleteFunc(slices.Sorted(maps.Keys(u.watches)), ended); len(services) > 0 {
		session := &statev1.PresenceSession{Process: w.process, Services: services}
		session.WithoutMtls = slices.DeleteFunc(slices.Clone(services), func(service string) bool { return !u.watches[service].withoutMTLS })
		record.Sessions = append(record.Sessions, session)
	}
	if err := w.savePresence(member, record); err != nil || record.Ingress {
		return err
	}
	return w.enter(member, u, record)
}

func otherSessions(record *statev1.Presence, process string) []*statev1.PresenceSession {
	return slices.DeleteFunc(slices.Clone(record.GetSessions()), func(s *statev1.PresenceSession) bool { return s.Process == process })
}

func (w *writer) savePresence(member string, record *statev1.Presence) error {
	index, score := connectedIndex, int64(0)
	switch {
	case len(record.Sessions) > 0:
	case record.Ingress, !w.table.Defined():
		return list(w.tx, member, "", 0)
	default:
		index, score = endedIndex, w.now+closedKept.Milliseconds()
	}
	if err := list(w.tx, member, index, score); err != nil {
		return err
	}
	return store.Save(w.tx, clientKey(member), record)
}

// storeTime converts a recent time of this host.
func (w *writer) storeTime(t time.Time) int64 { return w.now - max(time.Since(t).Milliseconds(), 0) }

// enter brings a caller's record in the ledger up to date with its watches.
func (w *writer) enter(id string, u update, sessions *statev1.Presence) error {
	c, err := loadCaller(w.tx, id)
	if err != nil {
		return err
	}
	hasJoined := !u.joined.IsZero()
	switch {
	case c == nil, c.EndedMs != 0 && !c.accounted() && hasJoined:
		c = w.newCaller(id, c, w.now)
		if hasJoined {
			c.StartedMs = w.storeTime(u.joined)
		}
	case c.EndedMs == 0:
	case c.ShutDown, !hasJoined, len(sessions.Sessions) == 0: // a final report can overtake this write
		return nil
	default:
		c.EndedMs = 0
	}
	c.Kind, c.Reporter, c.presence = u.callerKind(), u.reporter(), sessions
	if err := c.loadFence(w.tx); err != nil {
		return err
	}
	if err := w.recordConnected(c); err != nil {
		return err
	}
	c.Service, c.Region, c.Address = u.Service, u.Region, u.address()
	c.setListener(u.Listener)
	c.HeardMs = max(c.HeardMs, w.storeTime(u.heard))
	c.UnknownRules, c.LeftMs = false, 0
	w.setWatches(c, u)
	switch {
	case c.connected():
	case u.closed && !c.accounted(): // such a caller has no other way to say that it has shut down
		return w.end(c, c.reason(), w.now)
	default:
		c.LeftMs = w.now
	}
	return w.save(c)
}

func (w *writer) setWatches(c *caller, u update) {
	for service, held := range u.watches {
		stored := c.watch(service)
		// An account is newer than a watch that the record already has.
		isNews := stored.GetVersion() == 0 || !c.accounted()
		if isNews && stored != nil && held.version != 0 {
			stored.Version, stored.SinceMs = held.version, w.now
		}
		if stored != nil {
			stored.PrimaryEpoch = max(stored.PrimaryEpoch, held.primaryEpoch)
		}
	}
	if c.accounted() || !c.connected() {
		return
	}
	// It has unsubscribed from these, so it will confirm none of their later rules.
	c.Watches = slices.DeleteFunc(c.Watches, func(stored *statev1.CallerWatch) bool {
		held := u.watches[stored.Service]
		watchedElsewhere := slices.ContainsFunc(c.presence.Sessions, func(s *statev1.PresenceSession) bool { return slices.Contains(s.Services, stored.Service) })
		return held.closed && !watchedElsewhere
	})
}
