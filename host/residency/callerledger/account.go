package callerledger

import (
	"cmp"

	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A Report is a batch with an account.
type Report struct {
	Account  *donav1.CallAccount
	OffsetMS int64  // from the times in Account to the store's clock
	Listener string // Account.ListenerId, qualified as in [Client]
	Service  string // the caller's own; empty = unknown
	Origin   Origin // of its sender, which may be the caller's successor
	Calls    uint64 // in the batch; 0 if it is a replay
	Dropped  bool   // the caller has dropped something since its previous batch
}

// An Entry is a caller as it was before its report.
type Entry struct {
	book  *Book
	c     *caller
	isNew bool
}

// Load reads a reporter. Call it before [session.Fence].
func (b *Book) Load(reporter string) (*Entry, error) {
	id := memberOf(reporter)
	c, err := loadCaller(b.tx, id)
	if err != nil {
		return nil, err
	}
	e := &Entry{book: b, c: c, isNew: c == nil}
	if e.isNew {
		e.c = b.newCaller(id, nil, b.now)
	}
	e.c.Reporter = reporter
	return e, e.c.loadFence(b.tx)
}

// Origin returns where the caller was, if the ledger has it.
func (e *Entry) Origin() (origin Origin, found bool) { return e.c.origin(), !e.isNew }

// Compares reports whether Add will find the calls that the store lacks. It cannot if the previous
// report went to a host that keeps no ledger.
func (e *Entry) Compares() bool { return !e.c.reportedElsewhere() }

// Add stores the account of a report that the fence has admitted. Only a caller's first and last
// report write more than the fence.
func (e *Entry) Add(r Report) (err error) {
	b, c, state := e.book, e.c, r.Account.State
	throughMS := e.storeTime(r, r.Account.ThroughUnixMs)
	isForgotten := e.isNew && c.fence == nil && b.now-throughMS >= session.FenceKept.Milliseconds()
	if isForgotten && state == donav1.CallAccount_STATE_SHUT_DOWN { // a late replay of the final report
		return nil
	}
	changed := e.describe(r)
	if err := e.recordLoss(r, throughMS); err != nil {
		return err
	}
	c.fence = &statev1.Fence{Account: e.nextAccount(r, throughMS)}
	if err := session.FenceAccount(b.tx, c.Reporter, c.fence.Account); err != nil {
		return err
	}
	hasReturned := c.EndedMs != 0 && !r.Account.Relayed && throughMS > c.EndedMs+clockSlackMS
	if hasReturned {
		c.EndedMs, c.ShutDown = 0, false
	}
	if !changed && !hasReturned && state == donav1.CallAccount_STATE_UNSPECIFIED {
		return nil
	}
	if c.presence, err = load(b.tx, c.id); err != nil {
		return err
	}
	switch {
	case state == donav1.CallAccount_STATE_SHUT_DOWN:
		c.EndedMs, c.ShutDown = c.sinceMS(), true
	case state == donav1.CallAccount_STATE_FOUND_STOPPED && c.EndedMs == 0:
		return b.end(c, residency.Disconnected, cmp.Or(e.storeTime(r, r.Account.StoppedBeforeUnixMs), b.now))
	}
	return b.save(c)
}

// storeTime converts a time of the caller, which cannot be in the future. 0 stays 0.
func (e *Entry) storeTime(r Report, ms int64) int64 {
	if ms <= 0 {
		return 0
	}
	return min(max(ms+r.OffsetMS, 1), e.book.now)
}

// describe copies what the account says about the caller to its record, and reports whether that changed.
func (e *Entry) describe(r Report) (changed bool) {
	c := e.c
	if e.isNew {
		c.Service, c.Region, c.Address = r.Service, r.Origin.Region, r.Origin.address()
		c.UnknownRules = r.Account.State == donav1.CallAccount_STATE_FOUND_STOPPED
	}
	if c.account() == nil {
		changed = true
		c.Kind = statev1.Caller_KIND_ACCOUNTED
		c.StartedMs = min(c.StartedMs, cmp.Or(e.storeTime(r, r.Account.StartedUnixMs), c.StartedMs))
	}
	before := [...]string{c.Machine, c.Pod, c.Listener}
	c.Machine, c.Pod = cmp.Or(r.Account.Machine, c.Machine), cmp.Or(r.Account.Pod, c.Pod)
	c.setListener(r.Listener)
	if c.UnknownRules && r.Account.OldestVersion != 0 && c.account() != nil {
		c.UnknownRules, changed = false, true
	}
	return changed || e.isNew || before != [...]string{c.Machine, c.Pod, c.Listener}
}

// recordLoss compares the caller's count with the store's.
func (e *Entry) recordLoss(r Report, throughMS int64) error {
	b, stored := e.book, e.c.account()
	have := stored.GetCalls()
	if !b.corrupt { // without the regions, the batch's calls are not counted in any flow
		residency.Add(&have, r.Calls)
	}
	if !e.Compares() || r.Account.Calls <= have {
		return nil
	}
	fromMS, toMS := cmp.Or(stored.GetThroughMs(), e.c.StartedMs), throughMS
	// If this batch is complete, earlier ones are missing. They can be much older, as when an idle
	// caller's fence has expired.
	previousMS := e.storeTime(r, r.Account.PreviousThroughUnixMs)
	isComplete := !r.Dropped && !b.corrupt
	if isComplete && previousMS > fromMS {
		toMS = previousMS
	}
	if !b.hasRegionsSince(fromMS) {
		return nil
	}
	c := e.duringLoss(r)
	gap, err := b.gap(c, residency.LostCalls, fromMS, toMS)
	if err != nil {
		return err
	}
	gap.Count = r.Account.Calls - have
	return b.add(c, gap)
}

// duringLoss returns the caller with every snapshot that it can have had since its stored account.
func (e *Entry) duringLoss(r Report) *caller {
	c, stored := e.c, e.c.account()
	wasUnseen := stored == nil && c.CreatedMs-c.StartedMs >= moveTime.Milliseconds()
	record := &statev1.Caller{
		Kind: c.Kind, Service: c.Service, Region: c.Region, Address: c.Address, Machine: c.Machine, Pod: c.Pod,
		Watches: c.Watches, UnknownRules: c.UnknownRules || wasUnseen,
		Account: &statev1.Account{
			ThroughMs:      stored.GetThroughMs(),
			OldestVersion:  oldest(stored.GetOldestVersion(), r.Account.OldestVersion),
			ExemptServices: stored.GetExemptServices(),
		},
	}
	if stored == nil {
		record.Account.ExemptServices = r.Account.ExemptServices
	}
	return &caller{Caller: record}
}

func (e *Entry) nextAccount(r Report, throughMS int64) *statev1.Account {
	stored := e.c.account()
	if r.Account.State == donav1.CallAccount_STATE_FOUND_STOPPED { // a successor knows only lower bounds
		return &statev1.Account{
			Calls: max(r.Account.Calls, stored.GetCalls()), ThroughMs: stored.GetThroughMs(),
			OldestVersion: stored.GetOldestVersion(), ExemptServices: stored.GetExemptServices(),
		}
	}
	return &statev1.Account{
		Calls: r.Account.Calls, ThroughMs: max(throughMS, stored.GetThroughMs()),
		OldestVersion: r.Account.OldestVersion, ExemptServices: r.Account.ExemptServices,
	}
}
