package session

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"time"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
)

// FenceKept is how long a fence outlives its last use. One that has an account stays until [DeleteFence].
const FenceKept = time.Hour

const (
	fenceIndex = "fence"
	// fenceIndexPrecision saves most reports a write to the index.
	fenceIndexPrecision = 10 * time.Minute
)

// FenceKind says what a report is to the ones before it.
type FenceKind int

const (
	Unfenced FenceKind = iota + 1 // sequence 0: nothing is remembered of it
	Accepted                      // newer than all before: process it
	Replay                        // processed before: acknowledge it again, and process nothing
)

// FenceResult is the answer of [Fence].
type FenceResult struct {
	Kind    FenceKind
	Gap     uint64 // Accepted: sequences between the last one and this
	Dropped uint32 // Replay: what was answered for it the first time
}

// Fence admits the report sequence of reporter, whose content has digest, and
// remembers it in tx. The same sequence with other content is refused as
// AlreadyExists, a lower one as Aborted. The first report of a reporter that is
// not remembered may have any sequence.
func Fence(tx store.Tx, reporter string, sequence uint64, digest [sha256.Size]byte) (FenceResult, error) {
	if sequence == 0 {
		return FenceResult{Kind: Unfenced}, nil
	}
	var have statev1.Fence
	version, err := store.Load(tx, FenceKey(reporter), &have)
	if err != nil {
		return FenceResult{}, err
	}
	res := FenceResult{Kind: Accepted}
	if version != 0 {
		replay, err := CheckSequence("sequence", have.GetSequence(), have.GetDigest(), sequence, digest[:])
		switch {
		case err != nil:
			return FenceResult{}, err
		case replay:
			res = FenceResult{Kind: Replay, Dropped: have.GetDropped()}
		default:
			res.Gap = sequence - have.GetSequence() - 1
		}
	}
	now := tx.Now().UnixMilli()
	if err := store.Save(tx, FenceKey(reporter), &statev1.Fence{
		Sequence: sequence, Digest: digest[:], LastUsedMs: now, Dropped: res.Dropped, Account: have.GetAccount(),
	}); err != nil {
		return FenceResult{}, err
	}
	if version != 0 && now/fenceIndexPrecision.Milliseconds() == have.GetLastUsedMs()/fenceIndexPrecision.Milliseconds() {
		return res, nil // the index is precise enough for the sweep
	}
	return res, tx.IndexPut(fenceIndex, reporter, uint64(now))
}

// CheckSequence compares a report with the last one accepted from its sender. Sequence
// numbers must rise, gaps allowed, and the same number with the same digest is a replay.
// A lower number is rejected as Aborted and different content as AlreadyExists; field
// names the number in those errors.
func CheckSequence(field string, last uint64, lastDigest []byte, sequence uint64, digest []byte) (replay bool, err error) {
	switch {
	case sequence < last:
		return false, refusal.New(refusal.Aborted, "%s is %d, but this sender has already sent %d; continue from there", field, sequence, last)
	case sequence > last:
		return false, nil
	case bytes.Equal(digest, lastDigest):
		return true, nil
	}
	return false, refusal.New(refusal.AlreadyExists, "%s %d was already sent with different content; a retry must be identical", field, sequence)
}

// FenceDropped notes, in the transaction that accepted a report, how many of its
// items were dropped, so that a replay is answered alike.
func FenceDropped(tx store.Tx, reporter string, dropped uint32) error {
	return editFence(tx, reporter, func(f *statev1.Fence) { f.Dropped = dropped })
}

// FenceAccount stores a reporter's account, in the transaction that admitted its report.
func FenceAccount(tx store.Tx, reporter string, account *statev1.Account) error {
	return editFence(tx, reporter, func(f *statev1.Fence) { f.Account = account })
}

// DeleteFence forgets a reporter.
func DeleteFence(tx store.Tx, reporter string) error {
	if err := tx.Delete(FenceKey(reporter)); err != nil {
		return err
	}
	return tx.IndexDelete(fenceIndex, reporter)
}

func editFence(tx store.Tx, reporter string, edit func(*statev1.Fence)) error {
	var have statev1.Fence
	version, err := store.Load(tx, FenceKey(reporter), &have)
	if err != nil {
		return err
	}
	if version == 0 {
		return fmt.Errorf("session: fence of %s: not acquired in this transaction", reporter)
	}
	edit(&have)
	return store.Save(tx, FenceKey(reporter), &have)
}

// SweepFences removes the fences whose last use is longer ago than FenceKept and
// returns how many went.
func SweepFences(ctx context.Context, st store.Store) (removed int, err error) {
	const batch = 1000
	for {
		n, unlisted, idle := 0, 0, 0
		err := st.Update(ctx, store.Soft, func(tx store.Tx) error {
			n, unlisted = 0, 0
			limit := tx.Now().Add(-FenceKept).UnixMilli()
			entries, err := tx.Scan(fenceIndex, 0, uint64(min(max(limit, 0), math.MaxInt64)), batch)
			if err != nil {
				return err
			}
			if err := store.Fetch(tx, entries, FenceKey); err != nil {
				return err
			}
			idle = len(entries)
			for _, e := range entries {
				var f statev1.Fence
				// The index says that it is idle: one that does not parse goes, too.
				if _, err := store.Load(tx, FenceKey(e.Member), &f); err != nil && !errors.Is(err, store.ErrDamaged) {
					return err
				}
				if f.GetLastUsedMs() > limit {
					continue
				}
				if f.Account != nil { // its next use lists it again
					unlisted++
					err = tx.IndexDelete(fenceIndex, e.Member)
				} else {
					n++
					err = DeleteFence(tx, e.Member)
				}
				if err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return removed, fmt.Errorf("session: sweep fences: %w", err)
		}
		removed += n
		if idle < batch || n+unlisted == 0 {
			return removed, nil
		}
	}
}

// FenceKey names the record of a reporter's fence.
func FenceKey(reporter string) string { return "fence/" + reporter }
