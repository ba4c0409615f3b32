package cluster

import (
	"context"
	"errors"
	"strconv"
	"time"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/store"
)

const (
	adoptedPrefix = "store/"
	adoptedKey    = adoptedPrefix + "adopted"
	adoptedRetry  = time.Second
)

// RecordAdoption writes the audit entry of the newest adoption, if it is not there.
// An adoption cannot carry its own: before it the store takes no writes. Whoever
// comes first of all hosts writes it, and it is there once.
func (n *Node) RecordAdoption(ctx context.Context) error {
	a := n.store.Info().Adoption
	if a == nil {
		return nil
	}
	return audit.Guard(n.store).Update(ctx, store.Hard, func(tx store.Tx) error {
		var have statev1.Adopted
		if _, err := store.Load(tx, adoptedKey, &have); err != nil || have.Generation >= a.Generation {
			return err
		}
		if err := store.Save(tx, adoptedKey, &statev1.Adopted{Generation: a.Generation, Held: true}); err != nil {
			return err
		}
		if err := saveRestore(tx, false); err != nil {
			return err
		}
		return n.recordLoss(tx, a.Actor, map[string]string{"reason": a.Reason, "found": a.Found, "generation": strconv.FormatUint(a.Generation, 10)}, false)
	})
}

// Release confirms the contents of an adopted or restored store. It reports whether anything
// was waiting for that.
func (n *Node) Release(ctx context.Context, actor, reason string) (released bool, err error) {
	if err := n.RecordAdoption(ctx); err != nil {
		return false, err
	}
	err = audit.Guard(n.store).Update(ctx, store.Hard, func(tx store.Tx) error {
		var record statev1.Adopted
		if _, err := store.Load(tx, adoptedKey, &record); err != nil {
			return err
		}
		released, err = confirmRestore(tx, record.Held || n.rewound.Load())
		if err != nil || !released {
			return err
		}
		record.Held = false
		if err := store.Save(tx, adoptedKey, &record); err != nil {
			return err
		}
		return n.o.Audit.Append(tx, audit.HostChain, audit.Entry{Kind: "store.release", Actor: actor, Detail: map[string]string{
			"reason": reason, "generation": strconv.FormatUint(record.Generation, 10),
		}})
	})
	if err != nil {
		return false, err
	}
	n.rewound.Store(false)
	_ = n.Monitor.refresh(ctx) // otherwise its next poll does
	return released, nil
}

// RecordAdoptions does so for each generation that begins while the host runs, and
// says again whose the data is. It returns an error when that is somebody else.
func (n *Node) RecordAdoptions(ctx context.Context) error {
	notice := n.store.Watch(ctx, adoptedPrefix) // all fire when there is a new link to the server
	retry := time.NewTimer(0)
	defer retry.Stop()
	done := uint64(0)
	for {
		select {
		case <-ctx.Done():
			return nil
		case _, open := <-notice:
			if !open {
				return nil
			}
		case <-retry.C:
		}
		a := n.store.Info().Adoption
		if a == nil || a.Generation == done {
			continue
		}
		err := n.Claim(ctx)
		if errors.Is(err, errOwned) {
			return err
		}
		if err == nil {
			err = n.RecordAdoption(ctx)
		}
		if err != nil {
			if ctx.Err() == nil {
				n.o.Logger.Warn("cannot audit the store adoption; will retry", "generation", a.Generation, "error", err)
			}
			retry.Reset(adoptedRetry)
			continue
		}
		done = a.Generation
	}
}
