package rules

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/cluster"
	"github.com/dodona-project/dodona/host/store"
)

const (
	// noCopyIndex has one member, whose score is the time of the latest loss that no copy survived.
	noCopyIndex = prefix + "no-copy"

	// maxAdvice keeps the warnings of a release within the size of a trailer.
	maxAdvice = 10
)

// LostWithoutCopy returns the time of the latest restore or adoption that no copy survived, or zero.
func LostWithoutCopy(tx store.ReadTx) (time.Time, error) {
	entries, err := tx.Scan(noCopyIndex, 0, store.MaxScore, 1)
	if len(entries) == 0 {
		return time.Time{}, err
	}
	return time.UnixMilli(int64(entries[0].Score)), nil
}

// distrust runs [Kind.Distrust] once for each recovery that begins without a copy. A copy that
// arrives later still applies its newer rules.
func (k *Keeper) distrust(ctx context.Context, epoch uint64) error {
	if currentMS, _ := k.o.Copy.current(); currentMS != 0 {
		return nil
	}
	ctx = store.WithPriority(ctx, store.Critical)
	if k.o.Store.Info().Adoption != nil {
		if err := k.o.Cluster.Claim(ctx); err != nil {
			return err
		}
		_ = k.o.Cluster.RecordAdoption(ctx) // the node repeats it
	}
	var since time.Time
	find := func(tx store.ReadTx) (err error) {
		since, err = unhandledLoss(tx, epoch)
		return err
	}
	if err := k.o.Store.View(ctx, find); err != nil || since.IsZero() {
		return err
	}
	err := k.o.Store.Update(ctx, store.Soft, func(tx store.Tx) error {
		if err := find(tx); err != nil || since.IsZero() {
			return err
		}
		if err := tx.IndexPut(noCopyIndex, "since", uint64(since.UnixMilli())); err != nil {
			return err
		}
		return k.o.Kinds.each(tx, func(kind *Kind) bool { return kind.Distrust != nil }, func(kind *Kind, subject string) error {
			return kind.Distrust(tx, subject, since)
		})
	})
	if err != nil && !isStoreFault(err) { // a corrupt record must not keep the host from serving
		k.o.Logger.Error("cannot withdraw the primaries that may be outdated; check each TCP service", "error", err)
		return nil
	}
	return err
}

// unhandledLoss returns zero unless the store awaits its release, no host has compared a copy with it,
// and none has run distrust.
func unhandledLoss(tx store.ReadTx, epoch uint64) (time.Time, error) {
	since, pending, err := cluster.LastLoss(tx)
	if err != nil || !pending {
		return time.Time{}, err
	}
	handled, err := LostWithoutCopy(tx)
	if err != nil || handled.Equal(since) {
		return time.Time{}, err
	}
	_, othersMS, err := copies(tx, epoch)
	if err != nil || othersMS != 0 {
		return time.Time{}, err
	}
	return since, nil
}

// each visits the subjects that have a record of a selected kind.
func (kinds Kinds) each(tx store.ReadTx, selects func(*Kind) bool, visit func(kind *Kind, subject string) error) error {
	for i := range kinds {
		kind := &kinds[i]
		if !selects(kind) {
			continue
		}
		subjects, err := kind.Subjects(tx)
		if err != nil {
			return err
		}
		keys := make([]string, len(subjects))
		for i, subject := range subjects {
			keys[i] = kind.key(subject)
		}
		records, err := tx.GetMany(keys...)
		for i := 0; err == nil && i < len(records); i++ {
			if records[i].Exists() {
				err = visit(kind, subjects[i])
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// advice collects the results of [Kind.Advise].
func (kinds Kinds) advice(tx store.ReadTx) (warnings []string, err error) {
	var others []string
	err = kinds.each(tx, func(kind *Kind) bool { return kind.Advise != nil }, func(kind *Kind, subject string) error {
		warning, err := kind.Advise(tx, subject)
		switch {
		case warning == "":
		case len(warnings) < maxAdvice:
			warnings = append(warnings, warning)
		default:
			others = append(others, subject)
		}
		return err
	})
	if len(others) > 0 {
		warnings = append(warnings, fmt.Sprintf("also run dona status for these %d services: %.2000s", len(others), strings.Join(others, ", ")))
	}
	return warnings, err
}
