package backoff_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
)

func TestAligned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for wait, slot := range map[time.Duration]time.Duration{5 * time.Second: 100 * time.Millisecond, 50 * time.Millisecond: 5 * time.Millisecond, 1: 1} {
			for range 20 {
				time.Sleep(37 * time.Millisecond)
				got := backoff.Aligned(wait)
				if (got-wait).Abs() > slot/2 || time.Now().Add(got).UnixNano()%int64(slot) != 0 {
					t.Errorf("a wait of %s became %s at %s", wait, got, time.Now())
				}
			}
		}
	})
}
