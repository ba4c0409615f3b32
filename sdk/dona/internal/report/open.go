package report

import (
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// openRefresh overrides a longer report interval while calls are open, because a
// host forgets them after 10 s.
const openRefresh = 5 * time.Second

// Open replaces the open calls of a service. Every batch repeats them. An empty
// list is sent once, as an entry with count 0.
func (r *Reporter) Open(service string, calls []*donav1.OpenCalls) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(calls) > 0 {
		r.open[service] = calls[:min(len(calls), maxOpen)]
	} else if last := r.open[service]; last != nil {
		r.open[service] = []*donav1.OpenCalls{{Service: service, Variant: last[0].Variant}}
	}
	if !r.delay.services[service] {
		r.next.prompt = true
		r.urgent = r.urgent || time.Since(r.taken) >= openRefresh
	}
	signal(r.due)
}

// takeOpen returns whole services' lists, up to room entries. Random map order gives
// the services that do not fit their turn in a later batch. The caller holds r.mu.
func (r *Reporter) takeOpen(room int) (out []*donav1.OpenCalls) {
	for service, calls := range r.open {
		if len(out)+len(calls) > room {
			continue
		}
		out = append(out, calls...)
		if calls[0].Count == 0 {
			delete(r.open, service)
		}
	}
	return out
}
