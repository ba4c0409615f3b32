package healthcheck

import (
	"cmp"

	"github.com/dodona-project/dodona/host/store"
)

// On Redis a transaction starts over whenever it reads something that was not fetched.
// Claims and reports therefore request what they need before they do any work.

// taskKeyer is a Reducer that lists the records that it reads for a task.
type taskKeyer interface {
	TaskKeys(id string) []string
}

func (b *Broker) appendTaskKeys(keys []string, p place) []string {
	if k, ok := b.o.Planes[p.plane].(taskKeyer); ok {
		keys = append(keys, k.TaskKeys(p.id)...)
	}
	return append(keys, p.key())
}

// firstTasks returns the start of a scope's schedule. It reads one more than n tasks,
// which is what settle needs after n have been rescheduled.
func firstTasks(tx store.ReadTx, g group, n int) ([]store.Entry, error) {
	entries, err := tx.Scan(g.due(), 0, store.MaxScore, n+1)
	return entries[:min(len(entries), n)], err
}

func (b *Broker) prefetchReports(tx store.ReadTx, reports []Report) error {
	var keys []string
	perScope := map[group]int{}
	for _, r := range reports {
		if b.o.Planes[r.Plane] != nil {
			keys = b.appendTaskKeys(keys, place{r.Plane, r.Scope, r.ID})
			g := group{r.Plane, r.Scope}
			if perScope[g]++; perScope[g] == 1 && r.Subject.Level != basic {
				keys = append(keys, g.key())
			}
		}
	}
	_, err := tx.GetMany(keys...)
	for g, n := range perScope {
		_, scanErr := firstTasks(tx, g, n)
		err = cmp.Or(err, scanErr)
	}
	return err
}
