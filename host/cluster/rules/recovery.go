package rules

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
)

// From a restore or an adoption until its release, these indexes tell every host what the
// others have done.
const (
	comparedIndex = prefix + "compared" // hosts, by the epoch in which they compared their copy
	currentIndex  = prefix + "current"  // hosts, by when their copy was last current
	restoredIndex = prefix + "restored" // "<key> <name>" of the rules written back, by their time

	maxListed = 5
	// hostsWait gives the other hosts time to notice an adoption, if a script releases at once.
	hostsWait = 3 * time.Second
	// recent is the age up to which a copy is not worth a warning.
	recent = time.Minute

	allRules = "regions, residency policies, sharing lists, plaintext settings, primaries, ingress rules, server-only and disabled flags, quarantines and revocations"

	incompleteWarning = "this host's copy of the rules is incomplete, because " + fileName + " was truncated or corrupt; " +
		"if the store has lost data too, check the " + allRules
)

func (k *Keeper) recovering(tx store.ReadTx) (bool, error) {
	last, err := k.o.Cluster.LastRestore(tx)
	return last.Held || last.Unconfirmed, err
}

// noteProgress records that the copy is current, or during a recovery, that it has been compared.
func (k *Keeper) noteProgress(ctx context.Context) error {
	epoch := k.compared.Load()
	var recovering, noted bool
	var hosts []string
	err := k.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		recovering, err = k.recovering(tx)
		if err != nil {
			return err
		}
		if recovering {
			hosts, _, err = copies(tx, epoch)
			noted = slices.Contains(hosts, k.o.HostID)
			return err
		}
		hosts = nil
		peers, err := k.o.Cluster.Peers(tx)
		for _, peer := range peers {
			if peer.Format > 0 { // the others keep no copy
				hosts = append(hosts, peer.Id)
			}
		}
		return err
	})
	switch {
	case err != nil || noted || epoch != k.epoch():
		return err
	case recovering:
		currentMS, _ := k.o.Copy.current()
		return k.o.Store.Update(store.WithPriority(ctx, store.Critical), store.Soft, func(tx store.Tx) error {
			return cmp.Or(tx.IndexPut(comparedIndex, k.o.HostID, epoch), tx.IndexPut(currentIndex, k.o.HostID, uint64(currentMS)))
		})
	case !k.partial.Load():
		if err := k.countTokens(ctx, epoch); err != nil {
			return err
		}
		k.save(k.o.Copy.setCurrent(hosts))
	}
	return nil
}

// copies returns the hosts that have compared their copy in an epoch, and the newest copy's time.
func copies(tx store.ReadTx, epoch uint64) (hosts []string, currentMS int64, err error) {
	found, err := store.ScanMany(tx, store.ScanQuery{Index: comparedIndex, From: epoch, To: epoch}, store.ScanQuery{Index: currentIndex, To: store.MaxScore})
	for _, e := range found[0] {
		hosts = append(hosts, e.Member)
	}
	for _, e := range found[1] {
		if slices.Contains(hosts, e.Member) {
			currentMS = max(currentMS, int64(e.Score))
		}
	}
	return hosts, currentMS, err
}

func (k *Keeper) noteRestored(tx store.Tx, c comparison) error {
	recovering, err := k.recovering(tx)
	for i := 0; recovering && err == nil && i < len(c.lost); i++ {
		err = tx.IndexPut(restoredIndex, c.key+" "+c.lost[i].Name, uint64(c.lost[i].ChangedMs))
	}
	return err
}

// Review writes back the copy's rules. It returns what an admin must know about the rules of a
// store that is waiting for its release.
func (k *Keeper) Review(ctx context.Context) (warnings []string, err error) {
	if err := k.Sync(ctx); err != nil {
		return nil, err
	}
	if err := k.noteProgress(ctx); err != nil {
		return nil, err
	}
	err = k.Store().View(ctx, func(tx store.ReadTx) (err error) {
		warnings, _, err = k.review(tx)
		return err
	})
	return warnings, err
}

// ReviewAll is Review after the other hosts have written back their rules too. It waits briefly,
// and then names those that have not.
func (k *Keeper) ReviewAll(ctx context.Context) (warnings []string, err error) {
	if err := k.poll(ctx, nil, true); err != nil {
		return nil, err
	}
	for deadline := time.Now().Add(hostsWait); ; {
		var missing []string
		err := k.Store().View(ctx, func(tx store.ReadTx) (err error) {
			warnings, missing, err = k.review(tx)
			return err
		})
		if err != nil || len(missing) == 0 {
			return warnings, err
		}
		if time.Now().After(deadline) {
			return append(warnings, fmt.Sprintf("host %s has not compared its copy of the rules with this store; a change that only it has seen applies when it does",
				strings.Join(missing, ", "))), nil
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(100 * time.Millisecond):
		}
	}
}

func (k *Keeper) review(tx store.ReadTx) (warnings, missing []string, err error) {
	recovering, err := k.recovering(tx)
	if err != nil || !recovering {
		return nil, nil, err
	}
	compared, currentMS, err := copies(tx, k.compared.Load())
	if err != nil {
		return nil, nil, err
	}
	_, hosts := k.o.Copy.current()
	missing = slices.DeleteFunc(hosts, func(host string) bool { return slices.Contains(compared, host) })
	entries, err := tx.Scan(restoredIndex, 0, store.MaxScore, 0)
	if err != nil {
		return nil, nil, err
	}
	stampKeys := make([]string, len(entries))
	for i, e := range entries {
		key, _, _ := strings.Cut(e.Member, " ")
		stampKeys[i] = stampPrefix + key
	}
	stamps, err := tx.GetMany(stampKeys...)
	if err != nil {
		return nil, nil, err
	}
	var restored []string
	for i, e := range entries {
		key, name, _ := strings.Cut(e.Member, " ")
		if rule := find(parseStamp(key, stamps[i]), name); rule.GetChangedMs() == int64(e.Score) { // else it has changed since
			restored = append(restored, k.o.Kinds.describe(key, rule))
		}
	}
	advice, err := k.o.Kinds.advice(tx)
	return append(k.o.Copy.summarize("no copy of the rules survived on the running hosts", currentMS, restored), advice...), missing, err
}

func (c *Copy) summarize(noCopy string, currentMS int64, restored []string) (warnings []string) {
	if c.incomplete() {
		warnings = append(warnings, incompleteWarning)
	}
	switch current := time.UnixMilli(currentMS); {
	case currentMS == 0:
		warnings = append(warnings, noCopy+", so changes of "+allRules+" that this data lacks are lost; repeat them")
	case time.Since(current) > recent:
		warnings = append(warnings, fmt.Sprintf("the newest copy of the rules is from %s; repeat any later change of %s", current.UTC().Format(time.RFC3339), allRules))
	}
	slices.Sort(restored)
	for _, rule := range restored[:min(len(restored), maxListed)] {
		warnings = append(warnings, "a host's copy has a newer rule than this data, and it applies: "+rule)
	}
	if more := len(restored) - maxListed; more > 0 {
		warnings = append(warnings, fmt.Sprintf("the hosts' logs list the other rules that apply from their copies (%d)", more))
	}
	return warnings
}

// Released forgets a recovery.
func (k *Keeper) Released(ctx context.Context) error {
	return k.o.Store.Update(ctx, store.Soft, func(tx store.Tx) error {
		for _, index := range []string{comparedIndex, currentIndex, restoredIndex} {
			entries, err := tx.Scan(index, 0, store.MaxScore, 0)
			for i := 0; err == nil && i < len(entries); i++ {
				err = tx.IndexDelete(index, entries[i].Member)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// Preview is [Keeper.Review] for a stopped host. It writes nothing.
func Preview(ctx context.Context, st store.Store, kinds Kinds, c *Copy) ([]string, error) {
	if err := addEndedTokens(ctx, st, kinds, c); err != nil {
		return nil, err
	}
	keys, err := differing(ctx, st, c)
	if err != nil {
		return nil, err
	}
	var advice []string
	err = st.View(ctx, func(tx store.ReadTx) (err error) {
		advice, err = kinds.advice(tx)
		return err
	})
	if err != nil {
		return nil, err
	}
	all, err := compareAll(ctx, st, kinds, c, keys)
	var restored []string
	for _, result := range all {
		for _, rule := range result.lost {
			restored = append(restored, kinds.describe(result.key, rule))
		}
	}
	currentMS, _ := c.current()
	return append(c.summarize("no copy of the rules survived in "+c.file, currentMS, restored), advice...), err
}

type filesKey struct{}

// FromFiles marks the updates that apply service files. Admins refill an adopted store from an
// export, which can be older than the rules that the hosts have kept.
func FromFiles(ctx context.Context) context.Context { return context.WithValue(ctx, filesKey{}, true) }

// checkRefill rejects a change by which files would replace a kept rule in an adopted store, or
// by which a repeated command would drop a restriction.
func (k *Keeper) checkRefill(ctx context.Context, tx store.ReadTx, key string, previous, changes []*Rule) error {
	if !k.o.Cluster.Monitor.Held() {
		return nil
	}
	_, othersMS, err := copies(tx, k.compared.Load())
	ownMS, _ := k.o.Copy.current()
	if err != nil || max(ownMS, othersMS) == 0 {
		return err
	}
	kind, _ := k.o.Kinds.of(key)
	for _, change := range changes {
		switch kept := find(previous, change.Name); {
		case kept == nil, kind.Hides && len(change.Value) > 0:
		case ctx.Value(filesKey{}) != nil:
			return refusal.New(refusal.Precondition, "the files may be older than a rule that the hosts kept when the store was lost: %s; "+
				"correct the files, or first change the rule with its own command", k.o.Kinds.describe(key, kept))
		case kind.Unrestricts != nil && kind.Unrestricts(kept, change):
			return refusal.New(refusal.Precondition, "this would drop a restriction that the hosts kept when the store was lost: %s; "+
				"name the regions, or delete the rule first", k.o.Kinds.describe(key, kept))
		}
	}
	return nil
}
