package cluster

import (
	"context"
	"strconv"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// The hosts keep the current time in the store. A later host can then tell since when no report
// was stored, and a restored store shows where its data ends.
const (
	aliveKey      = adoptedPrefix + "alive"
	aliveInterval = 4 * time.Second
	noHostAfter   = 20 * time.Second
)

// RunAlive calls RecordLosses periodically, and when the regions change, until ctx ends.
func (n *Node) RunAlive(ctx context.Context) error {
	changed := n.store.Watch(ctx, regions.Key)
	tick := time.NewTicker(aliveInterval)
	defer tick.Stop()
	for open := true; open; {
		_ = n.RecordLosses(ctx) // the store reports its own state
		select {
		case <-ctx.Done():
			return nil
		case _, open = <-changed:
		case <-tick.C:
		}
	}
	return nil
}

// RecordLosses brings the audit log up to date about adoptions, and about times in which no host
// could store reports.
func (n *Node) RecordLosses(ctx context.Context) error {
	var adopted bool
	renew := func(tx store.Tx) (err error) {
		adopted, err = n.unrecordedAdoption(tx)
		if err != nil || adopted { // the record still has to date that loss
			return err
		}
		return n.renewAlive(tx)
	}
	if err := n.store.Update(ctx, store.Soft, renew); err != nil || !adopted {
		return err
	}
	if err := n.Claim(ctx); err != nil {
		return err
	}
	return n.RecordAdoption(ctx)
}

func (n *Node) unrecordedAdoption(tx store.ReadTx) (bool, error) {
	adoption := n.store.Info().Adoption
	if adoption == nil {
		return false, nil
	}
	var recorded statev1.Adopted
	_, err := store.Load(tx, adoptedKey, &recorded)
	return adoption.Generation > recorded.Generation, err
}

func (n *Node) renewAlive(tx store.Tx) error {
	var last statev1.Alive
	if err := corruption.LoadOrEmpty(tx, aliveKey, &last); err != nil {
		return err
	}
	table, err := regions.Load(tx)
	if corruption.Ignore(err) != nil {
		return err
	}
	hasRegions := table.Defined() || err != nil
	silence := residency.Span{FromMS: last.SeenMs, ToMS: tx.Now().UnixMilli()}
	silent := time.Duration(silence.ToMS-silence.FromMS) * time.Millisecond
	recent := silent >= 0 && silent < aliveInterval/2
	if hasRegions == last.HasRegions && (recent || !hasRegions) {
		return nil
	}
	if last.HasRegions && silent > noHostAfter {
		// Whether a caller's calls may have left is in that caller's own gap.
		if err := n.recordGap(tx, residency.NoHost, residency.Uncounted, silence); err != nil {
			return err
		}
	}
	if last.SeenMs == 0 {
		if err := n.recordEarlierRelease(tx); err != nil {
			return err
		}
	}
	if err := n.recordEarlierRestore(tx, last.SeenMs); err != nil {
		return err
	}
	next := &statev1.Alive{SeenMs: silence.ToMS, HasRegions: hasRegions, InterruptedMs: last.InterruptedMs}
	if silent > 2*aliveInterval {
		next.InterruptedMs = last.SeenMs
	}
	return store.Save(tx, aliveKey, next)
}

// recordEarlierRelease covers all time so far, unless this release defined the first region. Hosts
// that kept no track of callers may have recorded nothing while calls left.
func (n *Node) recordEarlierRelease(tx store.Tx) error {
	timeline, err := regions.LoadTimeline(tx)
	if err != nil || !timeline.DefinedAt(1) {
		return err
	}
	return n.recordGap(tx, residency.EarlierRelease, residency.MayCross, residency.Span{FromMS: 1, ToMS: tx.Now().UnixMilli()})
}

// recordEarlierRestore covers a restore since seenMS. Only an earlier release leaves one there, because
// recordLoss renews that time.
func (n *Node) recordEarlierRestore(tx store.Tx, seenMS int64) error {
	restored, _, err := LastLoss(tx)
	isNew := restored.UnixMilli() > seenMS && !restored.After(tx.Now())
	if err != nil || !isNew {
		return err
	}
	// The restoring host may have written entries while it started, which are not from the backup.
	survivedMS, err := n.o.Audit.LastWriteBefore(tx, audit.HostChain, restored.Add(-time.Minute).UnixMilli())
	if corruption.Ignore(err) != nil {
		return err
	}
	return n.recordGap(tx, residency.Restored, residency.MayCross, residency.Span{FromMS: max(survivedMS, seenMS, 1), ToMS: restored.UnixMilli()})
}

func (n *Node) recordGap(tx store.Tx, reason residency.Reason, risk residency.Risk, span residency.Span) error {
	pending, err := n.o.Audit.Pending(tx, audit.HostChain, "host:"+n.o.HostID)
	if err != nil {
		return corruption.Ignore(err)
	}
	pending.Counts().ResidencyGap(residency.Gap{Reason: reason, Risk: risk, Count: 1, LongestMS: uint64(span.ToMS - span.FromMS), Span: span})
	return pending.Save(tx)
}

// recordLoss appends a store.adopt entry for the time from the last surviving write until now. If
// nothing says when that was, the loss reaches back to the beginning. resumed is whether other hosts
// may have used the store since.
func (n *Node) recordLoss(tx store.Tx, actor string, detail map[string]string, resumed bool) error {
	var last statev1.Alive
	if err := corruption.LoadOrEmpty(tx, aliveKey, &last); err != nil {
		return err
	}
	survivedMS := last.SeenMs
	if resumed {
		survivedMS = last.InterruptedMs
	}
	now := tx.Now().UnixMilli()
	lost := residency.Span{FromMS: min(max(survivedMS, 1), now), ToMS: max(last.SeenMs, now)}
	detail["from_ms"] = strconv.FormatInt(lost.FromMS, 10)
	detail["to_ms"] = strconv.FormatInt(lost.ToMS, 10)
	if err := regions.RememberLoss(tx, lost); err != nil {
		return err
	}
	alive := &statev1.Alive{SeenMs: now, HasRegions: last.HasRegions, InterruptedMs: survivedMS}
	if err := store.Save(tx, aliveKey, alive); err != nil {
		return err
	}
	return n.o.Audit.Append(tx, audit.HostChain, audit.Entry{Kind: "store.adopt", Actor: actor, Detail: detail})
}
