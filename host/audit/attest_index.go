package audit

import (
	"cmp"
	"context"
	"encoding/hex"
	"math"
	"slices"
	"time"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/attestindex"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/sdk/attest"
)

// SignIndex completes and signs an index that has its nonce and its period. It chains pending
// counts and sums the chains first. services lists the services that exist, and rules sets the
// regions and exceptions.
func (a *Attester) SignIndex(ctx context.Context, x attestindex.Index, services func(store.ReadTx) ([]string, error), rules func(store.ReadTx, *attestindex.Index) error) (index, signature []byte, err error) {
	q := Question{Chain: HostChain, FromUnix: x.Asked.FromUnix, ToUnix: x.Asked.ToUnix, Nonce: x.Nonce}
	if err := q.Check(); err != nil {
		return nil, nil, err
	}
	x.TrustDomain, x.KeyID, x.TracksCallers = a.Log.trustDomain, a.Signer.KeyID(), true
	var existing []string
	// The time comes first, so that the heads include everything from before it.
	if err := view(ctx, a.Store, func(tx store.ReadTx) (err error) {
		x.IssuedMS = tx.Now().UnixMilli()
		existing, err = services(tx)
		return err
	}); err != nil {
		return nil, nil, err
	}
	slices.Sort(existing)
	if a.OpenGaps != nil {
		if x.OpenGaps, err = a.OpenGaps(ctx, x.IssuedMS); err != nil {
			return nil, nil, err
		}
	}
	if err := persistently(ctx, func() error { return a.Log.Summarize(ctx, a.Store, "") }); err != nil {
		return nil, nil, err
	}
	a.sumToHeads(ctx)
	var names []string
	if err := persistently(ctx, func() (err error) { names, err = Chains(ctx, a.Store, services); return err }); err != nil {
		return nil, nil, err
	}
	names = slices.DeleteFunc(names, func(name string) bool { return name == TotalsChain })
	var totalsSeq uint64 // that the cursors count on
	for some := range slices.Chunk(names, chainsPerView) {
		var chains []attestindex.Chain
		if err := view(ctx, a.Store, func(tx store.ReadTx) (failed error) {
			chains = nil
			for _, name := range some { // continuing after an error lets Redis fetch them in one round trip
				chain, err := a.Log.indexed(tx, name, q.FromUnix*1000)
				_, exists := slices.BinarySearch(existing, name)
				chain.Deleted = !exists && !isClusterChain(name)
				if name == HostChain { // a verifier goes back from this head to the earlier rules
					err = cmp.Or(err, rules(tx, &x))
				}
				if cursor, cursorErr := loadCursor(tx, name, chain.Seq); cursorErr == nil {
					chain.SummedSeq, totalsSeq = cursor.LastSeq, max(totalsSeq, cursor.TotalsSeq)
				} else if !isCorrupt(cursorErr) {
					err = cmp.Or(err, cursorErr)
				}
				if chain.Seq > 0 {
					chains = append(chains, chain)
				}
				failed = cmp.Or(failed, err)
			}
			return failed
		}); err != nil {
			return nil, nil, err
		}
		x.Chains = append(x.Chains, chains...)
	}
	if err := a.indexTotals(ctx, &x, totalsSeq); err != nil {
		return nil, nil, err
	}
	if err := a.persist(ctx, x.Chains); err != nil {
		return nil, nil, err
	}
	if index, err = x.Encode(); err != nil {
		return nil, nil, err
	}
	return index, a.Signer.sign(index), nil
}

// sumToHeads sums as much as it can in a short time. A client fetches the rest as minutes.
func (a *Attester) sumToHeads(ctx context.Context) {
	if a.Archive == nil || a.OmitTotals {
		return
	}
	budget := sumTime
	if deadline, ok := ctx.Deadline(); ok {
		budget = min(budget, time.Until(deadline)/3)
	}
	job := &summing{beforeMS: math.MaxInt64, deadline: time.Now().Add(budget), patience: forever}
	if err := a.Archive.Totals().sum(ctx, job); err != nil {
		a.Archive.o.Logger.Warn("cannot sum audit entries for an index; the client will fetch them", "error", err)
	}
}

// indexTotals lists the chain of totals. It runs after the cursors were read, so the head includes
// every total that they count on. If the totals are corrupt, the index relies on none.
func (a *Attester) indexTotals(ctx context.Context, x *attestindex.Index, neededSeq uint64) error {
	var totals attestindex.Chain
	err := view(ctx, a.Store, func(tx store.ReadTx) (err error) {
		totals, err = a.Log.indexed(tx, TotalsChain, x.Asked.FromUnix*1000)
		return err
	})
	if err != nil && !isCorrupt(err) {
		return err
	}
	isIntact, _ := a.Log.admit(TotalsChain, residency.KindTotalFlows)
	isUsable := err == nil && isIntact && totals.Seq >= max(neededSeq, 1)
	if isUsable && !a.OmitTotals {
		x.Totals = &totals
	}
	for i := range x.Chains {
		if c := &x.Chains[i]; x.Totals == nil {
			c.SummedSeq = 0
		} else if !isSummed(c.Name) {
			c.SummedSeq = c.Seq
		}
	}
	return nil
}

// persist makes the heads durable, as any durable write does for everything before it.
func (a *Attester) persist(ctx context.Context, chains []attestindex.Chain) error {
	if len(chains) == 0 {
		return nil
	}
	return update(ctx, a.Store, func(tx store.Tx) error {
		head, err := loadHead(tx, chains[0].Name)
		if err != nil || head.Seq == 0 {
			return err
		}
		return store.Save(tx, headKey(chains[0].Name), head)
	})
}

// indexed describes a chain for a period that begins at fromMS.
func (l *Log) indexed(tx store.ReadTx, name string, fromMS int64) (attestindex.Chain, error) {
	head, err := loadHead(tx, name)
	chain := attestindex.Chain{Name: name, Seq: head.Seq, Hash: hex.EncodeToString(head.Hash)}
	var expired statev1.ChainSegments
	if _, expiredErr := store.Load(tx, expiredKey(name), &expired); !isCorrupt(expiredErr) {
		chain.ExpiredSeq, chain.ExpiredMS, err = expired.LastSeq, expired.MaxMs, cmp.Or(err, expiredErr)
	}
	switch {
	case err != nil, fromMS == 0:
	case head.TimeMs < fromMS:
		chain.BeforeSeq = head.Seq
	default:
		chain.BeforeSeq, err = l.archivedBefore(tx, name, fromMS)
	}
	if isCorrupt(err) {
		err = damaged(err)
	}
	return chain, err
}

// archivedBefore returns the last archived or expired entry that is known to be older than fromMS.
func (l *Log) archivedBefore(tx store.ReadTx, chain string, fromMS int64) (seq uint64, err error) {
	start, err := l.Start(tx, chain)
	if err != nil || start.Seq() == 0 {
		return 0, err
	}
	c, err := l.catalog(tx, chain)
	if err != nil {
		return 0, err
	}
	if c.expiredMS >= fromMS {
		return 0, nil
	} else if c.expiredMS > 0 {
		seq = c.expired.Seq()
	}
	for _, s := range c.segments {
		if s.uncataloged {
			continue // its age is unknown, but it is older than the next segment
		}
		if s.maxMS >= fromMS {
			return seq, nil
		}
		seq = s.last
	}
	oldest, err := tx.ReadLog(logName(chain), start.Seq()+1, 1)
	if err != nil || len(oldest) == 0 {
		return seq, err
	}
	e, err := attest.ParseEntry(oldest[0].Payload)
	if err != nil {
		return 0, damaged(err)
	}
	if e.TimeMS < fromMS {
		seq = start.Seq()
	}
	return seq, nil
}
