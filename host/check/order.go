package check

import (
	"slices"

	"github.com/dodona-project/dodona/host/store"
)

// noteFirstCheck records when a new task is due. It is only a hint for order.
func (b *Broker) noteFirstCheck(g group, dueMs int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.firstChecks[g] = max(b.firstChecks[g], dueMs)
}

// order moves the scopes that wait to check proxies again behind the others, for at most
// one interval. When checkers are saturated by an import, a proxy that has never been
// checked carries no traffic, whereas gateways notice a failing one by themselves.
func (b *Broker) order(due []store.Entry, now int64) []store.Entry {
	b.mu.Lock()
	defer b.mu.Unlock()
	var first, later []store.Entry
	for _, e := range due {
		g, _ := parseGroup(e.Member)
		_, proxies := b.o.Planes[g.plane].(Reducer)
		if at := int64(e.Score); proxies && at > b.firstChecks[g] && at > now-milliseconds(b.o.Rules.Interval) {
			later = append(later, e)
		} else {
			first = append(first, e)
		}
	}
	return slices.Concat(first, later)
}
