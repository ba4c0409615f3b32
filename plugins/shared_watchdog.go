package plugins

import (
	"fmt"
	"sync"

	"github.com/hashicorp/go-hclog"

	"github.com/dodona-project/dodona/plugins/internal/watchdog"
)

// A sharedWatchdog runs a watchdog at least while any plugin has a process. A host that is killed
// without one leaves only its run directory, which the next host removes.
type sharedWatchdog struct {
	exe, runDir string
	logger      hclog.Logger

	mu     sync.Mutex
	client *watchdog.Client // nil while it is stopped
	users  int
	closed bool
}

// hold starts the watchdog if necessary, and keeps it running until release is called.
func (w *sharedWatchdog) hold() (client *watchdog.Client, release func(), err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed {
		return nil, nil, fmt.Errorf("the host is shutting down: %w", ErrAway)
	}
	if w.client == nil {
		if w.client, err = watchdog.Start(w.exe, w.logger); err != nil {
			return nil, nil, err
		}
		w.client.Add(0, w.runDir)
	}
	w.users++
	return w.client, sync.OnceFunc(func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.users--
	}), nil
}

func (w *sharedWatchdog) stopIfUnused() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.client == nil || w.users > 0 {
		return
	}
	w.client.Remove(0) // otherwise it would delete the run directory
	w.client.Close()
	w.client = nil
}

// close also kills the processes that are left.
func (w *sharedWatchdog) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.closed = true
	if w.client != nil {
		w.client.Close()
	}
}

func (w *sharedWatchdog) pid() (pid, starts int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.client == nil {
		return 0, 0
	}
	return w.client.PID()
}
