package callerledger

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/store"
)

// survey is what a sweep reads first, so that an idle host writes nothing.
type survey struct {
	*assessor
	listed  bool // this process is in hostsIndex
	stopped []stoppedHost
	due     bool // a record has expired
}

type stoppedHost struct {
	store.Entry           // in hostsIndex
	lastSeen    time.Time // zero = unknown
}

func (t *Tracker) sweep(ctx context.Context) error {
	var s survey
	if err := t.store.View(ctx, func(tx store.ReadTx) (err error) {
		s, err = t.survey(tx)
		return err
	}); err != nil {
		return err
	}
	if !s.listed { // another host took this one for stopped, or the store has lost data
		t.rewriteAll()
	}
	for s.due {
		if err := t.update(ctx, func(w *writer) (err error) {
			s.due, err = w.expire()
			return err
		}); err != nil {
			return err
		}
	}
	for _, host := range s.stopped {
		if err := t.endSessions(ctx, host); err != nil {
			return err
		}
	}
	return cmp.Or(t.review(ctx, s.table.Defined()), t.publishProblems(ctx, s))
}

func (t *Tracker) survey(tx store.ReadTx) (s survey, err error) {
	if s.assessor, err = newAssessor(tx); err != nil {
		return s, err
	}
	found, err := store.ScanMany(tx, append([]store.ScanQuery{{Index: hostsIndex, To: store.MaxScore}}, dueQueries(s.now, 1)...)...)
	if err != nil {
		return s, err
	}
	s.due = len(slices.Concat(found[1:]...)) > 0
	_, self := t.hosts.Self()
	for _, e := range found[0] {
		host, process, _ := strings.Cut(e.Member, " ")
		if process == self {
			s.listed = true
			continue
		}
		running, lastSeen, err := t.hosts.Running(tx, host, process)
		if err != nil {
			return s, err
		}
		if !running {
			s.stopped = append(s.stopped, stoppedHost{e, lastSeen})
		}
	}
	return s, nil
}

// dueQueries select the callers that have expired, and then the clients that need attention.
func dueQueries(nowMS int64, limit int) []store.ScanQuery {
	return []store.ScanQuery{
		{Index: expiryIndex, To: uint64(nowMS), Limit: limit},
		{Index: endedIndex, To: uint64(nowMS), Limit: limit},
		// A host that kept no ledger listed a missing client here, and later as ended for a day.
		{Index: missingIndex, To: store.MaxScore, Limit: limit},
		{Index: endedIndex, From: uint64(nowMS + 2*closedKept.Milliseconds()), To: store.MaxScore, Limit: limit},
	}
}

func (t *Tracker) rewriteAll() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.problems = nil
	for key := range t.clients {
		t.markChanged(key)
	}
}

// endSessions disconnects the clients of a stopped host process.
func (t *Tracker) endSessions(ctx context.Context, host stoppedHost) error {
	var connected []store.Entry
	if err := t.store.View(ctx, func(tx store.ReadTx) (err error) {
		connected, err = tx.Scan(connectedIndex, 0, 0, 0)
		return err
	}); err != nil {
		return err
	}
	for batch := range slices.Chunk(connected, clientsPerTx) {
		if err := t.update(ctx, func(w *writer) error { return w.endSessions(batch, host) }); err != nil {
			return err
		}
	}
	return t.update(ctx, func(w *writer) error {
		return cmp.Or(w.tx.Delete(hostPrefix+host.Member), w.tx.IndexDelete(hostsIndex, host.Member))
	})
}

func (w *writer) endSessions(clients []store.Entry, host stoppedHost) error {
	if err := store.Fetch(w.tx, clients, clientKey, callerKey); err != nil {
		return err
	}
	_, process, _ := strings.Cut(host.Member, " ")
	var lostMS int64
	switch {
	case host.Score == keepsLedger:
	case host.lastSeen.IsZero():
		lostMS = w.now
	default:
		lostMS = host.lastSeen.UnixMilli()
	}
	for _, e := range clients {
		if err := w.endSession(e.Member, process, lostMS); err != nil {
			return err
		}
	}
	return nil
}

func (w *writer) endSession(member, process string, lostMS int64) error {
	record, err := load(w.tx, member)
	if err != nil {
		return err
	}
	if record == nil {
		return list(w.tx, member, "", 0)
	}
	all := record.Sessions
	if record.Sessions = otherSessions(record, process); len(record.Sessions) == len(all) {
		return nil
	}
	if err := w.savePresence(member, record); err != nil || len(record.Sessions) > 0 {
		return err
	}
	return w.markLeft(member, record, all[0].Services, lostMS)
}

// expire deletes old records.
func (w *writer) expire() (more bool, err error) {
	found, err := store.ScanMany(w.tx, dueQueries(w.now, clientsPerTx)...)
	if err != nil {
		return false, err
	}
	due := slices.Concat(found...)
	if err := store.Fetch(w.tx, due, clientKey, callerKey); err != nil {
		return false, err
	}
	for i, e := range due {
		if i < len(found[0]) {
			err = w.expireCaller(e.Member)
		} else {
			err = w.expireClient(e.Member)
		}
		if err != nil {
			return false, err
		}
	}
	return len(due) >= clientsPerTx, nil
}

func (w *writer) expireCaller(id string) error {
	c, err := loadCaller(w.tx, id)
	switch {
	case err != nil:
		return err
	case c == nil:
		return w.remove(w.newCaller(id, nil, 0))
	case c.EndedMs == 0: // it has just returned
		return w.tx.IndexDelete(expiryIndex, id)
	}
	return w.remove(c)
}

func (w *writer) expireClient(member string) error {
	record, err := load(w.tx, member)
	switch {
	case err != nil:
		return err
	case len(record.GetSessions()) > 0: // it has just returned
		return list(w.tx, member, connectedIndex, 0)
	case record.GetMissingMs() != 0:
		if err := w.markLeft(member, record, nil, record.MissingMs); err != nil {
			return err
		}
	}
	return list(w.tx, member, "", 0)
}
