package plugins

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/dodona-project/dodona/plugins/internal/watchdog"
)

// Stop takes at most five seconds, of which the watchdog may use one, even if a
// supervisor and the event consumer are both stuck.
func TestStopHasADeadline(t *testing.T) {
	exe, err := ownExe()
	if err != nil {
		t.Fatal(err)
	}
	// Virtual time does not advance while a goroutine waits for a process.
	dog, err := watchdog.Start(exe, hclog.NewNullLogger())
	if err != nil {
		t.Fatal(err)
	}
	dog.Close()
	run, err := openRunDir(t.TempDir() + "/run")
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		stuck := make(chan struct{})
		defer close(stuck)
		h := &Host{run: run, dog: &sharedWatchdog{client: dog}, cancel: func() {}}
		h.events = newEvents(hclog.NewNullLogger(), func(Event) { <-stuck })
		h.events.emit(Event{})
		h.loops.Go(func() { <-stuck })
		h.started.Store(true)

		began := time.Now()
		h.Stop(t.Context())
		if took := time.Since(began); took > 4*time.Second {
			t.Errorf("Stop took %v without the watchdog, want at most 4s", took)
		}
	})
}
