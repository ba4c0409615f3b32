package mtls

import (
	"fmt"
	"log/slog"
	"sync"
	"time"
)

const (
	warningInterval = time.Minute
	maxWarnings     = 100 // in one interval
)

// warnings logs each distinct warning once in an interval, because callers decide how often they occur.
type warnings struct {
	log *slog.Logger

	mu     sync.Mutex
	since  time.Time
	logged map[string]bool
}

func (w *warnings) warn(message string, attributes ...any) {
	if w.isNew(message + fmt.Sprint(attributes...)) {
		w.log.Warn(message, attributes...)
	}
}

func (w *warnings) isNew(warning string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Since(w.since) >= warningInterval {
		w.since = time.Now()
		w.logged = map[string]bool{}
	}
	if w.logged[warning] || len(w.logged) >= maxWarnings {
		return false
	}
	w.logged[warning] = true
	return true
}
