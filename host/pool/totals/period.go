package totals

import (
	"strconv"
	"sync"
	"time"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// The rows that one stored period keeps.
const (
	maxUpstreams = 200
	maxSites     = 500
	maxClients   = 200
	maxRefusals  = 300
)

// ring is a fixed set of keys that consecutive periods use in turn.
type ring struct {
	prefix string
	step   time.Duration
	size   int
}

var (
	minutes = ring{"pool/totals/minute/", time.Minute, 61}
	hours   = ring{"pool/totals/hour/", time.Hour, 25}
)

func (r ring) key(at time.Time) string {
	return r.prefix + strconv.FormatInt(at.UnixMilli()/r.step.Milliseconds()%int64(r.size), 10)
}

func (r ring) keys() []string {
	keys := make([]string, r.size)
	for i := range keys {
		keys[i] = r.prefix + strconv.Itoa(i)
	}
	return keys
}

// first returns the start of the oldest period in the ring.
func (r ring) first(now time.Time) time.Time {
	return now.Truncate(r.step).Add(-time.Duration(r.size-1) * r.step)
}

// period is the totals of a span of time.
type period struct {
	total                               counts
	upstreams, sites, clients, refusals table
	dropped, incomplete                 uint64
}

// scratch has empty periods. In a crawl, growing new tables would cost more than filling them.
var scratch = sync.Pool{New: func() any { return new(period) }}

func (p *period) reset() {
	*p = period{upstreams: p.upstreams.emptied(), sites: p.sites.emptied(), clients: p.clients.emptied(), refusals: p.refusals.emptied()}
}

func (p *period) merge(stored *statev1.TotalsPeriod) {
	total := countsOf(stored.Total)
	p.total.add(&total)
	p.upstreams.merge(stored.Upstreams)
	p.sites.merge(stored.Sites)
	p.clients.merge(stored.Clients)
	p.refusals.merge(stored.Refusals)
	p.dropped += stored.DroppedOutcomes
	p.incomplete += stored.IncompleteRequests
}

func (p *period) stored() *statev1.TotalsPeriod {
	total := p.total
	return &statev1.TotalsPeriod{
		Total: total[:], DroppedOutcomes: p.dropped, IncompleteRequests: p.incomplete,
		Upstreams: p.upstreams.stored(maxUpstreams), Sites: p.sites.stored(maxSites),
		Clients: p.clients.stored(maxClients), Refusals: p.refusals.stored(maxRefusals),
	}
}

// addToMinute adds totals to the current minute. If its key still has an earlier minute, that one
// moves to its hour.
func addToMinute(tx store.Tx, added *statev1.TotalsPeriod, dropped uint64) error {
	replaced, err := minutes.add(tx, tx.Now(), added, &statev1.TotalsPeriod{DroppedOutcomes: dropped})
	if err != nil || replaced == nil {
		return err
	}
	start := time.UnixMilli(replaced.StartMs)
	if start.Before(hours.first(tx.Now())) {
		return nil
	}
	_, err = hours.add(tx, start, replaced)
	return err
}

// add adds totals to the period that contains a time, and returns the period whose key it took.
func (r ring) add(tx store.Tx, at time.Time, added ...*statev1.TotalsPeriod) (replaced *statev1.TotalsPeriod, err error) {
	key, start := r.key(at), at.Truncate(r.step).UnixMilli()
	old := new(statev1.TotalsPeriod)
	if err := corruption.LoadOrEmpty(tx, key, old); err != nil {
		return nil, err
	}
	sum := scratch.Get().(*period)
	defer scratch.Put(sum)
	defer sum.reset()
	if old.StartMs == start {
		sum.merge(old)
	} else if old.StartMs != 0 {
		replaced = old
	}
	for _, p := range added {
		sum.merge(p)
	}
	next := sum.stored()
	next.StartMs = start
	return replaced, store.Save(tx, key, next)
}
