package rolloutcmd

import (
	"sync"
	"time"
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
