package report

import (
	"sync"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// maxUses limits the flag uses of a batch. Hosts count them apart from maxItems.
const maxUses = 1024

// flagUses collects the flags that were evaluated since the last batch.
type flagUses struct {
	mu       sync.Mutex
	programs map[string]*decide.Program    // by service: the last one that recorded a use
	taken    map[[2]string]*donav1.FlagUse // by service and flag
}

// Track reports the flags that p evaluates. Call it before p is shared.
func (r *Reporter) Track(p *decide.Program) {
	p.RecordUses(func() {
		u := &r.uses
		u.mu.Lock()
		if old := u.programs[p.Service()]; old != nil && old != p {
			u.collect(old)
		}
		u.programs[p.Service()] = p
		u.mu.Unlock()
		signal(r.due)
	})
}

func (u *flagUses) collect(p *decide.Program) {
	for _, use := range p.TakeUses() {
		key := [2]string{use.Service, use.Flag}
		earlier := u.taken[key]
		use.TypeErrors += earlier.GetTypeErrors()
		use.WithUnit += earlier.GetWithUnit()
		use.WithoutUnit += earlier.GetWithoutUnit()
		u.taken[key] = use
	}
}

// takeUses returns the uses for one batch, and leaves the rest for the next.
func (r *Reporter) takeUses() (batch []*donav1.FlagUse) {
	u := &r.uses
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, p := range u.programs {
		u.collect(p)
	}
	clear(u.programs)
	for key, use := range u.taken {
		if len(batch) == maxUses {
			signal(r.due)
			break
		}
		batch = append(batch, use)
		delete(u.taken, key)
	}
	return batch
}

// onlyUsesLeft reports whether everything but flag uses has been delivered.
func (r *Reporter) onlyUsesLeft() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.unacked && r.next.items()+len(r.full)+len(r.applied)+len(r.open)+len(r.ended) == 0
}
