package store

import (
	"cmp"
	"errors"
)

// Try runs fn as an update of what a View has read, and discards its writes. The View's function
// must return any error that it does not recognize, because that may mean "run again".
func Try(view ReadTx, fn func(Tx) error) error {
	parent, isView := view.(readOnly)
	if !isView {
		return errors.New("store: Try requires the transaction of a View")
	}
	t := &txn{src: parent.t.src, below: &emptyOverlay, revision: parent.t.revision + 1, now: parent.t.now, limit: MaxTransactionLen}
	t.dead = parent.t.dead
	err := fn(t)
	t.dead = true
	parent.t.missed = parent.t.missed || t.missed
	return cmp.Or(t.failed, err)
}
