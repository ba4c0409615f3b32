package cluster

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/store/embedded"
)

func TestClockAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		offset := -time.Hour
		s := embedded.OpenMemory(embedded.Options{Clock: func() time.Time { return time.Now().Add(offset) }})
		defer func() {
			if err := s.Close(); err != nil {
				t.Error(err)
			}
		}()
		var alarms alarm.Set
		node := New(Options{Store: s, Alarms: &alarms})
		for _, step := range []struct {
			offset time.Duration
			want   string
		}{{-time.Hour, "1h0m0s behind"}, {-time.Second, ""}, {10 * time.Minute, "10m0s ahead"}} {
			offset = step.offset
			node.compareClocks(t.Context())
			got := strings.Join(alarms.List(), "\n")
			if !strings.Contains(got, step.want) || step.want == "" && got != "" {
				t.Errorf("with the store's clock at %s: %q", offset, got)
			}
		}
	})
}
