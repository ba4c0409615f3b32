package audit

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"slices"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/attestindex"
	"github.com/dodona-project/dodona/sdk/attest"
)

// SignIndex completes and signs an index that has its nonce and its period. It chains pending
// counts first. services lists the services that exist, and rules sets the regions and exceptions.
func (a *Attester) SignIndex(ctx context.Context, x attestindex.Index, services func(store.ReadTx) ([]string, error), rules func(store.ReadTx, *attestindex.Index) error) (index, signature []byte, err error) {
	q := Question{Chain: HostChain, FromUnix: x.Asked.FromUnix, ToUnix: x.Asked.ToUnix, Nonce: x.Nonce}
	if err := q.Check(); err != nil {
		return nil, nil, err
	}
	x.TrustDomain, x.KeyID = a.Log.trustDomain, a.Signer.KeyID()
	var existing []string
	// The time comes first, so that the heads include everything from before it.
	if err := a.Store.View(ctx, func(tx store.ReadTx) (err error) {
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
	if err := a.Log.Summarize(ctx, a.Store, ""); err != nil {
		return nil, nil, err
	}
	names, err := Chains(ctx, a.Store, services)
	if err != nil {
		return nil, nil, err
	}
	for some := range slices.Chunk(names, chainsPerView) {
		var chains []attestindex.Chain
		if err := a.Store.View(ctx, func(tx store.ReadTx) (failed error) {
			chains = nil
			for _, name := range some { // continuing after an error lets Redis fetch them in one round trip
				chain, err := a.Log.indexed(tx, name, q.FromUnix*1000)
				_, exists := slices.BinarySearch(existing, name)
				chain.Deleted = !exists && name != HostChain && name != PoolChain
				if name == HostChain { // a verifier goes back from this head to the earlier rules
					err = cmp.Or(err, rules(tx, &x))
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
	if err := a.persist(ctx, x.Chains); err != nil {
		return nil, nil, err
	}
	if index, err = x.Encode(); err != nil {
		return nil, nil, err
	}
	return index, a.Signer.sign(index), nil
}

// persist makes the heads durable, as any durable write does for everything before it.
func (a *Attester) persist(ctx context.Context, chains []attestindex.Chain) error {
	if len(chains) == 0 {
		return nil
	}
	return a.Store.Update(ctx, store.Hard, func(tx store.Tx) error {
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
	switch {
	case err != nil, fromMS == 0:
	case head.TimeMs < fromMS:
		chain.BeforeSeq = head.Seq
	default:
		chain.BeforeSeq, err = l.archivedBefore(tx, name, fromMS)
	}
	if errors.Is(err, store.ErrDamaged) || errors.Is(err, ErrBroken) {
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
