package cluster

import (
	"context"
	"time"

	"github.com/dodona-project/dodona/host/store"
)

// Clients reject a snapshot whose version is below their own, and a store that has lost data cannot
// know how far theirs go. It therefore skips the revisions that they report. That requires an admin's
// restore or release, because the rejection otherwise keeps outdated rules from running clients.

const (
	// followTime is how long after a release the store still does so, for clients that return late.
	followTime = 24 * time.Hour
	// headroom saves a skip for each client that has a slightly higher version.
	headroom = 1 << 20
)

// A skipper is a store that can skip revisions.
type skipper interface {
	Skip(ctx context.Context, revision uint64) error
}

// maxReported limits the version that a client can make the store reach. Real ones are far lower. The
// limit rises with the time and not with earlier reports, so false ones cannot use up the 2^52 revisions.
// Nor do they keep the next restore from overtaking the versions that followed them.
func maxReported(first uint64, now time.Time) uint64 {
	const least, most, failovers = 1 << 48, 1<<52 - 1<<48, 16 << 32
	return max(min(least+uint64(max(now.UnixMicro(), 0)), most), first+failovers)
}

// Overtake moves the store's revision beyond a version that a client has. It returns false if the store
// may not follow that client.
func (n *Node) Overtake(ctx context.Context, version uint64) (bool, error) {
	s, canSkip := n.o.Store.(skipper)
	if !canSkip || version > maxReported(n.store.Info().First, time.Now()) {
		return false, nil
	}
	var accepted bool
	var revision uint64
	err := n.store.View(ctx, func(tx store.ReadTx) error {
		record, err := loadRestored(tx)
		accepted = record.Unconfirmed || record.ReleasedMs != 0 && tx.Now().Sub(time.UnixMilli(record.ReleasedMs)) < followTime
		revision = tx.Revision()
		return err
	})
	switch {
	case err != nil:
		return false, err
	case !accepted, revision > version:
		return accepted, nil
	}
	if err := s.Skip(ctx, version+headroom); err != nil {
		return false, err
	}
	n.o.Logger.Warn("skipped revisions, because a client has a version that the store has lost", "revision", revision, "version", version)
	return true, nil
}

// NoteRewind lets the next Release confirm a loss of data that only a client's version has shown.
func (n *Node) NoteRewind() { n.rewound.Store(true) }
