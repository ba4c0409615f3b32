package api

import (
	"context"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/snapshot"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// noteEpochTimeout limits the delay of a watch while the store is unavailable.
const noteEpochTimeout = 2 * time.Second

// primaryEpoch returns the epoch of the primary in one version of a service's snapshot. It is 0 unless
// that version is current, because a caller of an earlier one is about to confirm the next.
func primaryEpoch(feeds *snapshot.Feeds, service string, version uint64) uint64 {
	config, _ := feeds.Current(service).(*donav1.ConfigSnapshot)
	if config.GetVersion() != version {
		return 0
	}
	return config.GetConnection().GetPrimaryEpoch()
}

// noteEpoch reads the epoch that a caller reports, before that gets a snapshot. If the store fails, the
// caller keeps its primary, and its next watch repeats the attempt.
func (s *ControlPlane) noteEpoch(ctx context.Context, service string) {
	epoch, err := strconv.ParseUint(strings.Join(metadata.ValueFromIncomingContext(ctx, protocol.PrimaryEpochKey), ","), 10, 64)
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(store.WithPriority(ctx, store.Critical), noteEpochTimeout)
	defer cancel()
	var unknown bool
	err = s.Store.View(ctx, func(tx store.ReadTx) error {
		record, err := connections.Load(tx, service)
		unknown = connections.IsUnknownEpoch(tx, record, epoch)
		return err
	})
	if err == nil && unknown {
		_ = s.Store.Update(ctx, store.Soft, func(tx store.Tx) error { return s.Plane.Connections.Edit(tx, service).NoteEpoch(epoch) })
	}
}

// confirmPrimary records which primary a caller follows. After a failed report, a caller can report to
// one host and watch another, so this may have to read the store. If that fails, it stays unconfirmed.
func (s *ControlPlane) confirmPrimary(ctx context.Context, caller callerledger.Client, applied *donav1.AppliedConfig) {
	if s.Presence.ConfirmPrimary(caller, applied.Service, primaryEpoch(s.Feeds, applied.Service, applied.Version)) {
		return
	}
	var epoch uint64
	err := s.Store.View(ctx, func(tx store.ReadTx) error {
		epoch = 0
		record, err := connections.Load(tx, applied.Service)
		if err != nil || record.Tcp == nil {
			return err
		}
		head, err := s.Plane.Head(tx, applied.Service)
		if head.Version == applied.Version {
			epoch = record.Tcp.Epoch
		}
		return err
	})
	if err == nil && epoch != 0 {
		_ = s.Presence.StorePrimary(ctx, caller, applied.Service, epoch)
	}
}
