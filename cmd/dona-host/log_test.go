package main

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/store"
)

func TestStoreOutageDoesNotFloodTheLog(t *testing.T) {
	for level, want := range map[string]int{"info": 3, "debug": 70} {
		synctest.Test(t, func(t *testing.T) {
			var output strings.Builder
			log := newLogger(&config.Config{LogLevel: level}, &output).Named("loop")
			outage := fmt.Errorf("read: %w", store.ErrUnavailable)
			for range 70 {
				log.Error("cannot sweep", "error", outage)
				log.Warn("cannot plan", "service", "web", "error", outage)
				log.Error("cannot parse", "error", io.ErrUnexpectedEOF)
				time.Sleep(time.Second)
			}
			for message, want := range map[string]int{"cannot sweep": want, "cannot plan": want, "cannot parse": 70} {
				if got := strings.Count(output.String(), message); got != want {
					t.Errorf("level %s: %q was logged %d times, want %d", level, message, got, want)
				}
			}
		})
	}
}
