package host_test

import (
	"math"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/dodona-project/dodona/host/internal/testwait"
	"github.com/dodona-project/dodona/host/store/datadir"
	"github.com/dodona-project/dodona/host/store/redis/redistest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// watchFrom returns the versions of the frames for a client that has one already.
func (d *usedDir) watchFrom(r *running, version uint64) (next func() uint64) {
	_, client := r.clients()
	stream, err := client.WatchConfig(d.Context(), &donav1.WatchConfigRequest{Service: "web", CallerService: "shop", LastVersion: version}, grpc.WaitForReady(true))
	check(d.T, err)
	return func() uint64 {
		d.Helper()
		frame, err := stream.Recv()
		check(d.T, err)
		return frame.Version
	}
}

func TestStoreOvertakesClientsOnlyAfterARestoreOrRelease(t *testing.T) {
	for _, kind := range []string{"embedded", "redis"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			d := &usedDir{T: t, flags: map[string]string{"data-dir": filepath.Join(t.TempDir(), "data"), "store": kind, "restart-grace": "100ms"}}
			if kind == "redis" {
				d.flags["store"] = "redis://" + redistest.Start(t, redistest.Safe...).Addr
			}
			r := start(t, d.flags)
			r.waitReady()
			d.setFlag(r, "first")

			const ahead = 1 << 40
			next := d.watchFrom(r, ahead)
			if got := next(); got > ahead {
				t.Fatalf("a client alone has raised the version to %d", got)
			}
			admin, _ := r.clients()
			h, err := admin.GetHost(t.Context(), &donav1.GetHostRequest{})
			check(t, err)
			if !slices.ContainsFunc(h.Alarms, func(text string) bool { return strings.Contains(text, "dona store release") }) {
				t.Errorf("no alarm names the fix: %q", h.Alarms)
			}
			reply, err := admin.ReleaseStore(t.Context(), &donav1.ReleaseStoreRequest{})
			check(t, err)
			testwait.Until(t, "the open stream gets a higher version", func() bool { return !reply.Released || next() > ahead })
			if !reply.Released {
				t.Fatal("there was nothing to release")
			}

			check(t, r.stop())
			check(t, datadir.MarkRestored(d.flags["data-dir"]))
			r = start(t, d.flags)
			r.waitReady()
			for _, huge := range []uint64{1<<52 - 1, 1 << 53, math.MaxUint64} {
				if got := d.watchFrom(r, huge)(); got > 2*ahead {
					t.Fatalf("the version %d has raised the store's to %d", huge, got)
				}
			}
			high := uint64(time.Now().UnixMicro())
			if got := d.watchFrom(r, high)(); got <= high {
				t.Fatalf("a client of version %d got %d", high, got)
			}
			d.version = high
			check(t, r.stop())
			d.expectServed()
		})
	}
}
