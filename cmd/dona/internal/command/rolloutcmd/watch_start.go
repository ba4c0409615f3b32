package rolloutcmd

import (
	"sync"
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/process/backoff"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// startupPatience is how long a start counts as normal. Tests shorten it.
var startupPatience = 20 * time.Second

// quietStart withholds the details of a start, such as a refused connection, until it has taken too
// long. That requires a timer, because the host sends nothing while the status stays the same.
type quietStart struct {
	sync.Mutex // held during all output of the watch
	timer      *time.Timer
	overdue    bool
	withheld   func() error // prints the latest status; nil if it has been printed
}

// withhold keeps show for later, and reports whether it is the first. The caller holds the lock.
func (q *quietStart) withhold(show func() error) (first bool) {
	q.withheld = show
	if q.timer != nil {
		return false
	}
	q.timer = time.AfterFunc(startupPatience, q.reveal)
	return true
}

// reveal prints the withheld status, if any.
func (q *quietStart) reveal() {
	q.Lock()
	defer q.Unlock()
	if q.timer != nil {
		q.timer.Stop()
	}
	if q.withheld != nil {
		_ = q.withheld() // the watch has ended, or its next write reports the error
	}
	q.overdue, q.withheld = true, nil
}

// restartPatience is how long a corrected command has to register. Tests shorten it.
var restartPatience = 5 * time.Second

// watchAfterRestart is Conn.WatchVariant, but checks again before it reports a crash from before the
// watch. A service's first version is not quarantined, so a user may just have started it again.
func watchAfterRestart(c *cliapp.Conn, service, variant string, onStatus func(*donav1.VariantStatus) (bool, error)) error {
	first, again := true, false
	err := c.WatchVariant(service, variant, func(v *donav1.VariantStatus) (bool, error) {
		crashedBefore := first && v.GetCause() == donav1.VariantStatus_CAUSE_CRASHED_AT_STARTUP
		first = false
		again = crashedBefore && backoff.Sleep(c.Ctx, restartPatience) == nil
		if again {
			return true, nil
		}
		return onStatus(v)
	})
	if again {
		return c.WatchVariant(service, variant, onStatus)
	}
	return err
}
