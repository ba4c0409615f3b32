package systest

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

func TestSlotsLimitConcurrentSystems(t *testing.T) {
	dir := t.TempDir()
	var running atomic.Int32
	var tests sync.WaitGroup
	for range 6 {
		tests.Go(func() {
			t.Run("system", func(t *testing.T) {
				acquireSlot(t, dir, 2)
				defer running.Add(-1)
				if n := running.Add(1); n > 2 {
					t.Errorf("%d systems run in 2 slots", n)
				}
				time.Sleep(50 * time.Millisecond)
			})
		})
	}
	tests.Wait()
}
