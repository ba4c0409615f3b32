package pool

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"

	"github.com/dodona-project/dodona/host/pool/poolconfig"
)

// starvedAfter allows for the first checks and for rebalancing.
const starvedAfter = 15 * time.Second

// starvation tracks the routings for which some worker has no usable proxy.
type starvation struct {
	mu     sync.Mutex
	since  map[string]int64 // by routing
	alarms []string
}

// Alarms describes the routings that some worker cannot serve as configured.
func (p *Pool) Alarms() []string {
	p.starved.mu.Lock()
	defer p.starved.mu.Unlock()
	return slices.Clone(p.starved.alarms)
}

// update clears the alarms if c is nil.
func (s *starvation) update(c *census, all stock) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := s.since
	s.since, s.alarms = map[string]int64{}, nil
	if c == nil {
		return
	}
	s.alarms = ignoredRates(c.config, c.unlimited)
	workers := c.serving()
	users := c.users(all, workers)
	for i := range c.config.Routings {
		r := &c.config.Routings[i]
		if !r.Enabled || r.OnUnavailable == controlplanev1.OnUnavailable_ON_UNAVAILABLE_DIRECT {
			continue
		}
		starved := slices.DeleteFunc(slices.Clone(workers), func(id string) bool {
			return slices.ContainsFunc(r.Upstreams, func(ref poolconfig.Ref) bool { return users[ref.Name][id] })
		})
		if len(starved) == 0 {
			continue
		}
		since, ongoing := before[r.Name]
		if !ongoing {
			since = c.now
		}
		if s.since[r.Name] = since; c.now-since < starvedAfter.Milliseconds() {
			continue
		}
		advice := "add proxies, or set shared: true on an upstream"
		if len(starved) == len(workers) {
			advice = "see dona pool availability"
		}
		s.alarms = append(s.alarms, fmt.Sprintf("routing %s has no usable proxy on %d of %d workers (%s); %s",
			r.Name, len(starved), len(workers), strings.Join(starved[:min(len(starved), 10)], ", "), advice))
	}
}

// users returns, by upstream, the workers that have a usable proxy.
func (c *census) users(all stock, workers []string) map[string]map[string]bool {
	users := map[string]map[string]bool{}
	for i := range c.config.Upstreams {
		u, ids := &c.config.Upstreams[i], map[string]bool{}
		for _, proxy := range all[u.Name] {
			if u.Enabled && usable(proxy, c.now) {
				ids[proxy.Owner] = true
			}
		}
		if u.Shared && len(ids) > 0 {
			for _, id := range workers {
				ids[id] = true
			}
		}
		users[u.Name] = ids
	}
	return users
}
