package rules

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/store"
)

// A census lists the tokens of one kind that a store had. It shows that a token in a backup has
// ended even if no stamp does, because a host without a copy revoked it.
type census struct {
	Revision uint64
	Time     time.Time
	IDs      []string // sorted
}

// ended returns the rule that a token stays deleted, or none if it has expired.
func (k *Kind) ended(token store.Record) []*Rule {
	now := time.Now()
	_, expires := k.Lifetime(token)
	if expires.IsZero() {
		expires = now.Add(removalKept)
	}
	return unexpired([]*Rule{{Value: []byte{1}, ChangedMs: now.UnixMilli(), ExpiresMs: expires.UnixMilli()}})
}

// countTokens renews each census after a start, and then at the auditInterval.
func (k *Keeper) countTokens(ctx context.Context, epoch uint64) error {
	now := time.Now()
	if now.Sub(time.UnixMilli(k.counted.Load())) < auditInterval {
		return nil
	}
	for _, kind := range k.o.Kinds {
		if kind.Index == "" {
			continue
		}
		var taken census
		err := k.o.Store.View(ctx, func(tx store.ReadTx) error {
			entries, err := tx.Scan(kind.Index, 0, store.MaxScore, 0)
			taken = census{Revision: tx.Revision(), Time: now}
			for _, e := range entries {
				taken.IDs = append(taken.IDs, e.Member)
			}
			return err
		})
		if err != nil || epoch != k.epoch() {
			return err
		}
		slices.Sort(taken.IDs)
		value, err := json.Marshal(taken)
		if err != nil {
			return err
		}
		k.o.Copy.setNote(notePrefix+kind.Index, value)
	}
	k.counted.Store(now.UnixMilli())
	return nil
}

// addEndedTokens adds a rule to the copy for each token that is older than the census and not in it.
func addEndedTokens(ctx context.Context, st store.Store, kinds Kinds, c *Copy) error {
	for _, kind := range kinds {
		var taken census
		if kind.Index == "" || json.Unmarshal(c.note(notePrefix+kind.Index), &taken) != nil {
			continue
		}
		var keys []string
		var tokens []store.Record
		err := st.View(ctx, func(tx store.ReadTx) error {
			entries, err := tx.Scan(kind.Index, 0, store.MaxScore, 0)
			if err != nil {
				return err
			}
			keys = nil
			for _, e := range entries {
				if _, listed := slices.BinarySearch(taken.IDs, e.Member); !listed {
					keys = append(keys, kind.key(e.Member))
				}
			}
			tokens, err = tx.GetMany(keys...)
			return err
		})
		if err != nil {
			return err
		}
		for i, token := range tokens {
			// Neither suffices alone: hosts' clocks differ, and so do the revisions of unrelated stores.
			created, _ := kind.Lifetime(token)
			isOlder := token.Version <= taken.Revision && !created.After(taken.Time)
			if token.Exists() && isOlder {
				c.Add(keys[i], kind.ended(token))
			}
		}
	}
	return nil
}
