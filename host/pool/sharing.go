package pool

import (
	"maps"
	"slices"
	"sync"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/store"
)

// sharedSet holds the proxies of shared upstreams and the workers that divide them, as of
// this host's last allocation pass. Every host derives the same set, so it is not stored.
type sharedSet struct {
	mu      sync.Mutex
	workers []string              // sorted
	proxies []*statev1.ProxyState // from the inventory, which replaces a record that changes
	changed chan struct{}
}

// next returns a channel that the next change closes.
func (s *sharedSet) next() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.changed == nil {
		s.changed = make(chan struct{})
	}
	return s.changed
}

func (s *sharedSet) update(c *census, all stock) {
	var proxies []*statev1.ProxyState
	for i := range c.config.Upstreams {
		if u := &c.config.Upstreams[i]; u.Shared {
			proxies = append(proxies, all[u.Name]...)
		}
	}
	workers := c.serving()
	s.mu.Lock()
	defer s.mu.Unlock()
	same := slices.Equal(proxies, s.proxies) && (len(proxies) == 0 || slices.Equal(workers, s.workers))
	s.workers, s.proxies = workers, proxies
	if !same && s.changed != nil {
		close(s.changed)
		s.changed = nil
	}
}

// divide reduces the capacity of shared proxies to one worker's share, at least 1.
func (s *sharedSet) divide(have *published, worker string, proxies []*controlplanev1.Proxy) {
	s.mu.Lock()
	rank, counted := slices.BinarySearch(s.workers, worker)
	n := uint32(len(s.workers))
	s.mu.Unlock()
	if !counted {
		n++
	}
	for _, x := range proxies {
		if have.shared[x.Upstream] {
			x.Capacity = max((x.Capacity+n-1-uint32(rank))/n, 1)
		}
	}
}

// serving returns the sorted IDs of the workers that report and are not shutting down.
func (c *census) serving() (ids []string) {
	for _, w := range c.workers {
		if !w.Silent && !w.Leaving {
			ids = append(ids, w.ID)
		}
	}
	slices.Sort(ids)
	return ids
}

// outageGrace tells workers which upstreams they may use after their snapshot has expired.
func (have *published) outageGrace() *controlplanev1.OutageGrace {
	grace := have.config.Allocation.OutageGrace
	if grace == 0 {
		return nil
	}
	return &controlplanev1.OutageGrace{Duration: durationpb.New(grace), SharedUpstreams: slices.Sorted(maps.Keys(have.shared))}
}

// usable reports whether a worker may send requests through a proxy. A suspect one
// that has never passed a check may speak another protocol.
func usable(s *statev1.ProxyState, now int64) bool {
	return (s.State == ownership.Available || s.State == ownership.Suspect && !s.ProtocolHint) && now < s.UsableMs
}

// loadShared reads up to limit proxies that a worker uses without owning them. A proxy
// assigned before its upstream became shared keeps its owner, which avoids a drain.
func loadShared(tx store.ReadTx, have *published, c *crew, limit int) ([]*statev1.ProxyState, error) {
	if len(have.shared) == 0 {
		return nil, nil
	}
	var queries []store.ScanQuery
	for i := range have.config.Upstreams {
		if u := &have.config.Upstreams[i]; u.Shared && u.Enabled {
			queries = append(queries, store.ScanQuery{Index: proxiesIndex(u.Name), To: store.MaxScore})
		}
	}
	entries, err := store.ScanMany(tx, queries...)
	if err != nil {
		return nil, err
	}
	proxies, err := loadProxies(tx, slices.Concat(entries...))
	now := tx.Now().UnixMilli()
	proxies = slices.DeleteFunc(proxies, func(s *statev1.ProxyState) bool { return s.Owner == c.id || !usable(s, now) || !c.canUse(s) })
	for _, s := range proxies {
		s.AssignmentEpoch++ // a former owner considers the last assignment revoked
	}
	return limitEvenly(proxies, limit), err
}

// limitEvenly keeps at most limit proxies, taking them from the upstreams in turn.
func limitEvenly(proxies []*statev1.ProxyState, limit int) []*statev1.ProxyState {
	if len(proxies) <= limit {
		return proxies
	}
	var rounds [][]*statev1.ProxyState
	counts := map[string]int{}
	for _, s := range proxies {
		round := counts[s.Upstream]
		if counts[s.Upstream]++; round == len(rounds) {
			rounds = append(rounds, nil)
		}
		rounds[round] = append(rounds[round], s)
	}
	return slices.Concat(rounds...)[:limit]
}
