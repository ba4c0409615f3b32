package api_test

import (
	"context"
	"math"
	"testing"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"google.golang.org/grpc/codes"

	"github.com/dodona-project/dodona/host/store"
)

// resume registers a worker, opens a stream from the given position and returns its first snapshot.
func (f *fleet) resume(t *testing.T, id string, version, epoch uint64) (*controlplanev1.WorkerSnapshot, error) {
	t.Helper()
	call, cancel := context.WithCancel(ctx(t))
	defer cancel()
	session, err := f.workers.RegisterWorker(call, workerNamed(id))
	fatal(t, err)
	stream, err := f.workers.WatchSnapshots(call, &controlplanev1.WatchSnapshotsRequest{
		WorkerId: id, SessionId: session.SessionId, LastVersion: version, LastOwnershipEpoch: epoch})
	fatal(t, err)
	update, err := stream.Recv()
	return update.GetFull(), err
}

func TestHugeEpochDoesNotLockOutWorkers(t *testing.T) {
	f := newFleet(t)
	got, err := f.resume(t, "w1", 1<<53, 1<<53)
	fatal(t, err)
	if got.Version > 1<<33 || got.OwnershipEpoch > 1<<33 {
		t.Errorf("one request advanced to version %d, epoch %d", got.Version, got.OwnershipEpoch)
	}
	for _, id := range []string{"w1", "w2"} {
		issued, err := f.resume(t, id, 0, 0)
		fatal(t, err)
		if _, err := f.resume(t, id, issued.Version, issued.OwnershipEpoch); err != nil {
			t.Errorf("%s cannot reconnect: %v", id, err)
		}
	}
}

func TestStoreWithHugeEpoch(t *testing.T) {
	for name, c := range map[string]struct{ stored, reported, version, epoch uint64 }{
		"reconnect":         {1<<53 + 1, 1<<53 + 1, 1<<53 + 2, 1<<53 + 1},
		"worker is behind":  {1<<53 + 9, 1<<53 + 1, 1<<53 + 10, 1<<53 + 9},
		"restored store":    {1<<53 + 1, 1<<53 + 9, 1<<53 + 10, 1<<53 + 10},
		"overflow headroom": {1 << 62, 1<<62 + 9, 1<<62 + 1, 1 << 62},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFleet(t)
			fatal(t, f.store.Update(ctx(t), store.Hard, func(tx store.Tx) error {
				if err := store.Save(tx, "pool/issued/w1", &statev1.WorkerSnapshots{Version: c.stored, OwnershipEpoch: c.stored}); err != nil {
					return err
				}
				return store.Save(tx, "pool/epoch", &statev1.PoolEpoch{OwnershipEpoch: c.stored})
			}))
			got, err := f.resume(t, "w1", c.reported, c.reported)
			fatal(t, err)
			if got.Version != c.version || got.OwnershipEpoch != c.epoch {
				t.Errorf("got version %d, epoch %d; want %d, %d", got.Version, got.OwnershipEpoch, c.version, c.epoch)
			}
			_, err = f.resume(t, "w1", 0, math.MaxUint64)
			refused(t, "largest epoch", err, codes.InvalidArgument, "last_ownership_epoch")
			_, err = f.resume(t, "w1", math.MaxUint64, 0)
			refused(t, "largest version", err, codes.InvalidArgument, "last_version")
		})
	}
}
