package callerledger

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A Follower is a connected or missing caller that may have a snapshot of a TCP service.
type Follower struct {
	Name  string // for people; it has the ID that dona caller forget takes
	Epoch uint64 // of the latest primary that it has confirmed; 0 = none
}

// Followers reads every caller that has not ended.
func Followers(tx store.ReadTx, service string) (followers []Follower, err error) {
	ledger, err := ReadLedger(tx)
	if err != nil {
		return nil, err
	}
	for _, c := range ledger.byID() {
		var follower Follower
		at := slices.IndexFunc(c.Watches, func(w *statev1.CallerWatch) bool { return w.Service == service && w.Version != 0 })
		if at >= 0 {
			follower.Epoch = c.Watches[at].PrimaryEpoch
		} else if !c.UnknownRules {
			continue
		}
		state := "connected"
		if !c.connected() {
			state = "missing"
		}
		follower.Name = fmt.Sprintf("%s on %s (%s, ID %s)", cmp.Or(c.Service, "a caller"), cmp.Or(c.instance(), "an unknown machine"), state, c.id)
		followers = append(followers, follower)
	}
	return followers, nil
}

// ConfirmPrimary notes that a client of this host follows a TCP service's primary of an epoch. For
// an SDK, only c.Name is needed. It reports whether the client watches the service here.
func (t *Tracker) ConfirmPrimary(c Client, service string, epoch uint64) (watches bool) {
	if t == nil {
		return false
	}
	key := c.key()
	t.mu.Lock()
	defer t.mu.Unlock()
	w, found := t.watchOf(key, service)
	if found && epoch > w.primaryEpoch {
		w.primaryEpoch = epoch
		t.clients[key].watches[service] = w
		t.markChanged(key)
	}
	return found && w.streams > 0
}

// StorePrimary is ConfirmPrimary for a client that reports to this host, but watches on another.
func (t *Tracker) StorePrimary(ctx context.Context, c Client, service string, epoch uint64) error {
	if t == nil {
		return nil
	}
	return t.update(ctx, func(w *writer) error {
		stored, err := loadCaller(w.tx, memberOf(c.key()))
		if err != nil || stored == nil {
			return err
		}
		at := slices.IndexFunc(stored.Watches, func(watch *statev1.CallerWatch) bool { return watch.Service == service })
		if at < 0 || stored.Watches[at].PrimaryEpoch >= epoch {
			return nil
		}
		stored.Watches[at].PrimaryEpoch = epoch
		return store.Save(w.tx, callerKey(stored.id), stored.Caller)
	})
}
