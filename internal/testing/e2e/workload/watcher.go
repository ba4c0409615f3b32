package workload

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/routing/mirror"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Watcher follows snapshots across reconnects and checks the invariants that no
// fault may break. Versions never decrease, deltas apply, weights sum to 100 and a
// quarantined variant has no weight.
type Watcher struct {
	// Set these before Start.
	MinEndpoints int                                // once reached, no later snapshot may have fewer
	Check        func(*donav1.ConfigSnapshot) error // an optional further invariant

	Version   atomic.Uint64
	Endpoints atomic.Int64 // in the newest snapshot

	checksum   []byte
	snapshot   *mirror.Snapshot
	reachedMin bool
	slowStart  atomic.Bool // an endpoint in the newest snapshot has a reduced weight
}

// Start watches until ctx ends, and returns w.
func (w *Watcher) Start(ctx context.Context, t *testing.T, client donav1.ControlPlaneClient, id string) *Watcher {
	background(t, func() {
		// Alternate between deltas and full snapshots, so that both are checked.
		for deltas := id[len(id)-1]%2 == 0; ctx.Err() == nil; deltas = !deltas {
			stream, err := client.WatchConfig(ctx, &donav1.WatchConfigRequest{Service: "web", ClientId: id,
				LastVersion: w.Version.Load(), LastChecksum: w.checksum, AcceptDelta: deltas}, grpc.WaitForReady(true))
			for err == nil {
				var frame *donav1.ConfigSnapshot
				if frame, err = stream.Recv(); err != nil || ctx.Err() != nil { // the endpoints stop with ctx too
					break
				}
				if err := w.apply(frame); err != nil {
					failOnce(t, "watcher %s, version %d: %v", id, frame.Version, err)
				}
			}
			_ = backoff.Sleep(ctx, 100*time.Millisecond)
		}
	})
	return w
}

func (w *Watcher) apply(frame *donav1.ConfigSnapshot) (err error) {
	w.checksum = frame.Checksum
	if last := w.Version.Swap(frame.Version); frame.Version < last {
		return fmt.Errorf("it follows version %d", last)
	}
	switch {
	case frame.Form == donav1.ConfigSnapshot_FORM_UNCHANGED:
		return nil
	case frame.Form == donav1.ConfigSnapshot_FORM_DELTA && w.snapshot != nil:
		w.snapshot, err = w.snapshot.Apply(frame)
	default:
		w.snapshot, err = mirror.Full(frame)
	}
	if err != nil {
		return err
	}
	config := w.snapshot.Config()
	n := len(config.Endpoints)
	w.Endpoints.Store(int64(n))
	w.slowStart.Store(slices.ContainsFunc(config.Endpoints, inSlowStart))
	if w.reachedMin && n < w.MinEndpoints {
		return fmt.Errorf("%d endpoints, want at least %d", n, w.MinEndpoints)
	}
	w.reachedMin = n >= w.MinEndpoints
	if w.Check != nil {
		err = w.Check(config)
	}
	return errors.Join(err, checkWeights(config))
}

// inSlowStart reports whether the weight of a healthy, idle endpoint will still increase.
// Hosts publish only changes of 10 or more, so the final weight is 95 or 100.
func inSlowStart(e *donav1.Endpoint) bool { return e.LbWeight < 95 }

func checkWeights(config *donav1.ConfigSnapshot) error {
	sum := uint32(0)
	for _, w := range config.Weights {
		sum += w.Weight
		if w.Weight > 0 && slices.Contains(config.QuarantinedVariants, w.Variant) {
			return fmt.Errorf("the quarantined variant %s has weight %d", w.Variant, w.Weight)
		}
	}
	if len(config.Weights) > 0 && sum != 100 {
		return fmt.Errorf("the weights sum to %d", sum)
	}
	return nil
}

// Watchers is a group that a test waits for together.
type Watchers []*Watcher

// AwaitEndpoints waits until every watcher sees n endpoints.
func (ws Watchers) AwaitEndpoints(t *testing.T, n int) {
	t.Helper()
	systest.Until(t, fmt.Sprintf("every watcher to see %d endpoints", n), func() bool {
		return !slices.ContainsFunc(ws, func(w *Watcher) bool { return w.Endpoints.Load() != int64(n) })
	})
}

// Versions returns the version of each watcher.
func (ws Watchers) Versions() (versions []uint64) {
	for _, w := range ws {
		versions = append(versions, w.Version.Load())
	}
	return versions
}

// AwaitNewer waits until every watcher has advanced from a result of Versions.
func (ws Watchers) AwaitNewer(t *testing.T, versions []uint64) {
	t.Helper()
	for i, w := range ws {
		systest.Until(t, fmt.Sprintf("watcher %d to pass version %d", i, versions[i]), func() bool { return w.Version.Load() > versions[i] })
	}
}

// AwaitSameVersion waits until all watchers have the same version.
func (ws Watchers) AwaitSameVersion(t *testing.T) {
	t.Helper()
	systest.Until(t, "all watchers to have one version", func() bool { return len(slices.Compact(ws.Versions())) == 1 })
}

// AwaitQuiet waits until slow start, which publishes new weights every few seconds, has ended.
// It then waits until all watchers have had one version for some time, so that the delayed
// effects of earlier changes, such as a new plan, have arrived.
func (ws Watchers) AwaitQuiet(t *testing.T, d time.Duration) {
	t.Helper()
	systest.Until(t, "slow start to end", func() bool {
		return !slices.ContainsFunc(ws, func(w *Watcher) bool { return w.slowStart.Load() })
	})
	systest.Until(t, "the version to stop changing", func() bool {
		before := ws.Versions()
		time.Sleep(d)
		return len(slices.Compact(slices.Concat(before, ws.Versions()))) == 1
	})
}
