package callerledger

import (
	"cmp"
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
// an SDK, only c.Name is needed.
func (t *Tracker) ConfirmPrimary(c Client, service string, epoch uint64) {
	if t == nil {
		return
	}
	key := c.key()
	t.mu.Lock()
	defer t.mu.Unlock()
	if w, found := t.watchOf(key, service); found && epoch > w.primaryEpoch {
		w.primaryEpoch = epoch
		t.clients[key].watches[service] = w
		t.markChanged(key)
	}
}
