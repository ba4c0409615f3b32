package callerledger

import (
	"cmp"
	"context"
	"slices"
	"strconv"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/person"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	forgottenPerTx = 256
	maxReasonLen   = 512
	// maxForgottenNames limits the callers that an audit entry names. Their gaps are recorded separately.
	maxForgottenNames = 8
)

// Forget ends the missing callers that an admin has selected.
func (t *Tracker) Forget(ctx context.Context, actor string, req *donav1.ForgetCallersRequest) (*donav1.ForgetCallersReply, error) {
	if err := checkForget(req); err != nil {
		return nil, err
	}
	var selected []*caller
	if err := t.store.View(ctx, func(tx store.ReadTx) error {
		ledger, err := ReadLedger(tx)
		if err == nil {
			selected, err = ledger.selectMissing(req)
		}
		return err
	}); err != nil {
		return nil, err
	}
	reply := new(donav1.ForgetCallersReply)
	for batch := range slices.Chunk(entriesOf(selected), forgottenPerTx) {
		forgotten, err := t.forgetBatch(ctx, actor, req, batch)
		if err != nil {
			return nil, err
		}
		reply.Total += uint32(len(forgotten))
		reply.Callers = append(reply.Callers, forgotten[:min(len(forgotten), maxPageSize-len(reply.Callers))]...)
	}
	t.refreshAlarms(ctx)
	return reply, nil
}

func checkForget(req *donav1.ForgetCallersRequest) error {
	hasFilter := len(req.Ids) > 0 || req.Caller != "" || req.Region != ""
	switch {
	case req.All && hasFilter:
		return refusal.Field("all", "cannot be combined with ids, caller or region")
	case !req.All && !hasFilter:
		return refusal.Field("ids", "or one of caller, region and all is required")
	case len(req.Ids) > maxPageSize:
		return refusal.Field("ids", "has %d entries: the limit is %d", len(req.Ids), maxPageSize)
	}
	if req.Caller != "" {
		if err := refusal.Check("caller", person.CheckOr(req.Caller, limits.Service)); err != nil {
			return err
		}
	}
	return cmp.Or(refusal.Check("region", limits.OptionalName(req.Region)), refusal.Check("reason", limits.Text(req.Reason, maxReasonLen)))
}

func (l *Ledger) selectMissing(req *donav1.ForgetCallersRequest) (selected []*caller, err error) {
	named, missing := map[string]bool{}, map[string]bool{}
	for _, id := range req.Ids {
		named[id] = true
	}
	for _, c := range l.byID() {
		missing[c.id] = l.missing(c)
		region := cmp.Or(c.origin().Place(l.table).Region, c.Region)
		matchesID := len(named) == 0 || named[c.id]
		matches := matchesID && cmp.Or(req.Caller, c.Service) == c.Service && cmp.Or(req.Region, region) == region
		if missing[c.id] && matches {
			selected = append(selected, c)
		}
	}
	for _, id := range req.Ids {
		if !missing[id] {
			return nil, refusal.New(refusal.NotFound, "no missing caller has the ID %s; it may have returned or ended", limits.Quote(id))
		}
	}
	return selected, nil
}

// forgetBatch skips the callers that have returned meanwhile.
func (t *Tracker) forgetBatch(ctx context.Context, actor string, req *donav1.ForgetCallersRequest, batch []store.Entry) (forgotten []*donav1.MissingCaller, err error) {
	err = t.updateIn(ctx, audit.Guard(t.store), store.Hard, func(w *writer) error {
		forgotten = nil
		err := w.each(batch, func(b *Book, c *caller) error {
			gap, err := b.openGap(c)
			if err != nil || !b.missing(c) {
				return err
			}
			forgotten = append(forgotten, b.describe(c, gap))
			if req.DryRun {
				return nil
			}
			return b.end(c, residency.Disconnected, b.now)
		})
		if err != nil || req.DryRun || len(forgotten) == 0 {
			return err
		}
		return t.audit.Append(w.tx, audit.HostChain, audit.Entry{Kind: residency.KindForget, Actor: actor, Detail: forgetDetail(forgotten, req.Reason)})
	})
	return forgotten, err
}

func forgetDetail(forgotten []*donav1.MissingCaller, reason string) map[string]string {
	var count uint64
	var names []string
	for _, c := range forgotten {
		count += uint64(c.Count)
		names = append(names, cmp.Or(c.Caller, c.Address, c.Id))
	}
	slices.Sort(names)
	names = slices.Compact(names)
	if len(names) > maxForgottenNames {
		names = append(names[:maxForgottenNames], "...")
	}
	detail := map[string]string{"count": strconv.FormatUint(count, 10), "callers": audit.Value(names)}
	if reason != "" {
		detail["reason"] = reason
	}
	return detail
}

// refreshAlarms shows a change on this host before its next sweep, which also makes up for a failure.
func (t *Tracker) refreshAlarms(ctx context.Context) {
	var looser []looserGroup
	if t.store.View(ctx, func(tx store.ReadTx) error {
		ledger, err := readIndex(tx, absentIndex)
		if err == nil {
			looser, err = ledger.looserGroups()
		}
		return err
	}) == nil {
		t.looser.Store(&looser)
	}
}
