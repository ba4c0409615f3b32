package reports

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strconv"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/pages"
	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// reportTx is one run of the transaction that counts a group of reports.
type reportTx struct {
	*Ingester
	tx        store.Tx
	grouped   bool // statistics are merged, and may be written later
	storeFull bool // only counters may be written, no audit entries
	services  map[string]*reportedService
	regions   *regions.Table
	timeline  *regions.Timeline  // nil until a report has flows
	host      chain              // for the gaps that concern no one service
	book      *callerledger.Book // nil until a report has an account
}

// chain has the pending counts of an audit chain, once they are loaded.
type chain struct {
	loaded  bool
	pending *audit.Pending // nil if the chain is corrupt
}

func (c chain) save(tx store.Tx) error {
	if c.pending == nil {
		return nil
	}
	return c.pending.Save(tx)
}

// reportedService is the state of one service that all reports of a group share.
type reportedService struct {
	Service
	chain
	audited  bool // perBatch is set
	perBatch bool
	delayed  bool    // a report about it was delayed
	stats    []stats // not written yet

	typeErrors    uint64
	registrations map[string]*statev1.PastRegistration // by endpoint ID; nil for one that is not registered
}

func (t *reportTx) run(group []*report) error {
	if err := t.prefetch(group); err != nil {
		return err
	}
	var err error
	if t.regions, err = regions.Load(t.tx); corruption.Ignore(err) != nil {
		return err
	}
	for _, r := range group {
		if err := t.count(r); err != nil {
			return err
		}
	}
	if err := t.auditAccounts(); err != nil {
		return err
	}
	if err := t.host.save(t.tx); err != nil {
		return err
	}
	for name, s := range t.services {
		if err := s.save(t.tx); err != nil {
			return err
		}
		// A rollout must see its calls without delay. A round's calls need no further merging.
		if t.grouped && (t.measured(name) || s.delayed && len(t.services) <= maxSlotServices && t.inFirstSlot(name)) {
			if _, err := t.writeStats(t.tx, name, s.stats...); err != nil {
				return err
			}
			s.stats = nil
		}
	}
	return nil
}

// prefetch reads the group's records in one round trip.
func (t *reportTx) prefetch(group []*report) error {
	keys := append(make([]string, 0, 6*len(group)), regions.Key)
	for _, r := range group {
		if t.hasRegions.Load() {
			keys = append(keys, t.flowKeys(r)...)
		}
		if r.account != nil {
			keys = append(keys, callerledger.Keys(r.by.Name(r.id))...)
		} else if r.sequence != 0 {
			keys = append(keys, session.FenceKey(r.by.Name(r.id)))
		}
		for _, items := range r.items {
			if limits.Service(items.service) != nil {
				continue
			}
			keys = append(keys, t.o.Services.Keys(items.service, !r.by.owns(items.service))...)
			if items.audited > 0 {
				keys = append(keys, audit.PendingKeys(items.service, t.o.Host)...)
			}
		}
	}
	_, err := t.tx.GetMany(keys...)
	return err
}

func (t *reportTx) count(r *report) error {
	r.result = reportResult{}
	entry, err := t.loadAccount(r)
	if err != nil {
		return err
	}
	fence, err := session.Fence(t.tx, r.by.Name(r.id), r.sequence, r.digest)
	switch {
	case errors.Is(err, store.ErrDamaged) && entry != nil:
		r.result.err = err
		return session.DeleteFence(t.tx, r.by.Name(r.id)) // it would not expire; the retry's account shows what is unknown
	case refusal.Is(err, refusal.Aborted), refusal.Is(err, refusal.AlreadyExists), errors.Is(err, store.ErrDamaged):
		r.result.err = err // nothing was written, so the rest of the group can commit
		return nil
	case err != nil:
		return err
	case fence.Kind == session.Replay:
		r.result = reportResult{replay: true, dropped: fence.Dropped}
	}
	for _, items := range r.items {
		s, err := t.service(r.by, items.service)
		if err != nil {
			return err
		}
		r.result.watched = r.result.watched || s != nil && !t.idle(items.service, s.Service)
		if r.result.replay { // it still gets its delay, or an overload would make callers report more often
			continue
		}
		if s == nil {
			r.result.dropped += items.total
			continue
		}
		r.result.dropped += items.invalid
		r.result.offTime += items.offTime
		r.result.applied = append(r.result.applied, items.applied...)
		if err := t.countItems(r, s, items, fence.Gap); err != nil {
			return err
		}
	}
	if t.regions != nil && !r.result.replay { // a late call can concern a region that has been deleted
		if err := t.countFlows(r); err != nil {
			return err
		}
	}
	if entry != nil {
		if err := t.addAccount(r, entry); err != nil {
			return err
		}
	}
	if fence.Kind == session.Accepted && r.result.dropped > 0 {
		return session.FenceDropped(t.tx, r.by.Name(r.id), r.result.dropped)
	}
	return nil
}

// service returns nil if the service is unknown, corrupt or not shared with the
// reporter. The reporter's region is not checked: its client may have moved.
func (t *reportTx) service(by Reporter, name string) (*reportedService, error) {
	s := t.services[name]
	if s == nil {
		s = &reportedService{}
		t.services[name] = s
		if limits.Service(name) == nil {
			var err error
			if s.Service, err = t.o.Services.Load(t.tx, name); err != nil {
				return nil, err
			}
		}
	}
	if s.Head == nil {
		return nil, nil
	}
	if !by.owns(name) {
		if shared, err := t.o.Services.SharedWith(t.tx, name, by.Service); err != nil || !shared {
			return nil, corruption.Ignore(err)
		}
	}
	return s, nil
}

func (t *reportTx) countItems(r *report, s *reportedService, items *serviceItems, gap uint64) error {
	kept := stats{calls: ofKnownVariants(s.Head, items.calls), abandoned: ofKnownVariants(s.Head, items.abandoned), exposures: items.exposures, uses: items.uses, zone: items.zone}
	r.result.dropped += uint32(items.size() - kept.size())
	seen := s.seen(r, items, kept)
	r.result.seen = append(r.result.seen, seen)
	kept.caller = cmp.Or(r.by.Service, seen.Caller)
	if longestSilentList(items.problems) > 0 && !seen.Ignored {
		if err := t.o.Services.NoteReach(t.tx, items.service, items.problems); corruption.Ignore(err) != nil {
			return err
		}
	}
	kept.calls, kept.abandoned = s.countedCalls(kept.calls), s.countedCalls(kept.abandoned)
	for _, u := range items.uses {
		s.typeErrors += uint64(u.TypeErrors)
	}
	if items.audited > 0 || items.auditLost || gap > 0 {
		if recorded, err := t.audit(r, s, items, gap); err != nil {
			return err
		} else if !recorded {
			r.result.dropped += items.audited
			kept.exposures = nil
		}
	}
	counted := r.by.Service == "" || s.countsCaller(r.by.Service)
	if items.rehearsal != nil && counted && !seen.Ignored {
		if err := t.countRehearsal(items.rehearsal); corruption.Ignore(err) != nil {
			return err
		}
	}
	if t.rollouts != nil && len(items.open) > 0 && counted {
		if err := t.rollouts.ReportOpen(t.tx, items.service, r.by.Name(r.id), items.open); errors.Is(err, store.ErrDamaged) {
			r.result.dropped += uint32(len(items.open))
		} else if err != nil {
			return err
		}
	}
	if t.regions.Defined() {
		place, err := t.placeReporter(r)
		if err != nil {
			return err
		}
		kept.place = &place
	}
	if t.grouped {
		s.stats, s.delayed = append(s.stats, kept), s.delayed || r.delayed
		return nil
	}
	dropped, err := t.writeStats(t.tx, items.service, kept)
	r.result.dropped += dropped
	return err
}

func (t *reportTx) countRehearsal(r *donav1.RehearsalReport) error {
	wall := t.o.Wall()
	if err := callcounts.AddOpinions(t.tx, r, wall); err != nil || t.storeFull {
		return err
	}
	return pages.Remember(t.tx, r.Service, r.Pages, wall)
}

func ofKnownVariants(head *statev1.ServiceHead, calls []*donav1.CallOutcome) []*donav1.CallOutcome {
	unknown := func(c *donav1.CallOutcome) bool {
		return !slices.ContainsFunc(head.Cells, func(cell *statev1.Cell) bool { return cell.Variant == c.Variant })
	}
	if !slices.ContainsFunc(calls, unknown) {
		return calls
	}
	return slices.DeleteFunc(slices.Clone(calls), unknown) // the transaction may run again
}

// audit records a report's decisions, exposures and gaps, as counts or as entries.
func (t *reportTx) audit(r *report, s *reportedService, items *serviceItems, gap uint64) (recorded bool, err error) {
	if err := t.loadChain(&s.chain, items.service); err != nil {
		return false, err
	}
	if !s.audited {
		s.audited, s.perBatch = true, s.Policy.GetAuditPerBatch() && !t.storeFull
		if s.perBatch {
			t.summarized.Delete(items.service)
		} else if !t.storeFull {
			t.summarized.LoadOrStore(items.service, nil)
		}
	}
	if s.pending == nil {
		return false, nil
	}
	counts := s.pending.Counts()
	if t.storeFull {
		counts = new(audit.Counts) // added below, if there is room
	}
	var entries []audit.Entry
	var exposures map[Evaluation]uint64
	for _, e := range items.exposures {
		if n := uint64(max(e.Count, 1)); s.perBatch {
			increment(&exposures, evaluationOf(e), n)
		} else {
			counts.Exposure(e.Flag, e.Variant, reasonWords[e.Reason], e.ConfigVersion, n)
		}
	}
	if exposures != nil {
		entries = append(entries, audit.Entry{Kind: "flag.exposure", Detail: exposureDetail(exposures)})
	}
	var immediate map[decision]uint64
	if !t.storeFull {
		immediate = items.entryGroups(s.perBatch)
	}
	for _, e := range items.decisions {
		if t.storeFull || !s.perBatch && !violation(e) {
			d := decisionOf(e)
			counts.Decision(d.verdict, d.regions, d.region, d.rule, d.version, uint64(max(e.Count, 1)))
		}
	}
	for _, d := range slices.SortedFunc(maps.Keys(immediate), compareDecisions) {
		entries = append(entries, audit.Entry{Kind: "call.decision", Detail: map[string]string{
			"decision": d.verdict, "allowed_regions": d.regions, "endpoint_id": d.endpoint, "endpoint_region": d.region, "rule_id": d.rule,
			"config_version": strconv.FormatUint(d.version, 10), "count": strconv.FormatUint(immediate[d], 10),
		}})
	}
	if gap > 0 && s.perBatch {
		entries = append(entries, audit.Entry{Kind: "stats.gap", Detail: map[string]string{"reporter_id": r.id, "missing": strconv.FormatUint(gap, 10)}})
	} else if gap > 0 {
		s.pending.Gap(audit.GapClient, gap)
	}
	if items.auditLost {
		s.pending.Gap(audit.GapTime, 1)
	}
	for _, e := range entries {
		e.Actor = r.by.Actor
		if err := t.o.Audit.Append(t.tx, items.service, e); err != nil {
			return false, err
		}
	}
	return !t.storeFull || s.pending.AddIfRoom(counts), nil
}
