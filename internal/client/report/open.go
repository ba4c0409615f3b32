package report

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// openRefresh is the longest time between batches while calls are open, because a
// host forgets them after 10 s.
const openRefresh = 5 * time.Second

// Calls to one endpoint that have ended since the last batch share an item if they were less than endedPause
// apart, or if the service has maxOpen such items.
const endedPause = time.Minute

// openList is the open calls of one service.
type openList struct {
	calls []*donav1.OpenCalls // sorted
	next  int                 // where the next batch begins, if they do not fit in one
}

// Open replaces the open calls of a service, and takes over the list. Every batch repeats them. An
// empty list is sent once, as an entry with count 0.
func (r *Reporter) Open(service string, calls []*donav1.OpenCalls) {
	for _, c := range calls {
		if c.EndpointId != "" {
			c.CallerService = r.cfg.Caller
		}
	}
	slices.SortFunc(calls, func(a, b *donav1.OpenCalls) int {
		return cmp.Or(compareEndpoints(a, b), cmp.Compare(a.OpenedUnixMs, b.OpenedUnixMs))
	})
	r.mu.Lock()
	defer r.mu.Unlock()
	last, wasOpen := r.open[service]
	r.keepEnded(last.calls, calls)
	if len(calls) > 0 {
		r.open[service] = openList{calls, last.next}
	} else if wasOpen {
		r.open[service] = openList{calls: []*donav1.OpenCalls{{Service: service, Variant: last.calls[0].Variant}}}
	}
	r.announceOpen(service)
}

// repeatOpen is called by r.openTimer.
func (r *Reporter) repeatOpen() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for service := range r.open {
		r.announceOpen(service)
	}
}

// announceOpen has a batch sent for the open calls of a service. The caller holds r.mu.
func (r *Reporter) announceOpen(service string) {
	if !r.delay.services[service] {
		r.next.prompt = true
		r.urgent = r.urgent || time.Since(r.taken) >= openRefresh
	}
	signal(r.due)
}

func compareEndpoints(a, b *donav1.OpenCalls) int { return cmp.Compare(a.EndpointId, b.EndpointId) }

// keepEnded remembers the calls that are no longer open, unless an older call to their endpoint still is.
func (r *Reporter) keepEnded(before, now []*donav1.OpenCalls) {
	const jitterMS = 50 // each list derives the times from the monotonic clock again
	for _, was := range before {
		oldest, found := slices.BinarySearchFunc(now, was, compareEndpoints)
		isStillOpen := found && now[oldest].OpenedUnixMs <= was.OpenedUnixMs+jitterMS
		if was.EndpointId != "" && !isStillOpen {
			r.addEnded(was)
		}
	}
}

func (r *Reporter) addEnded(was *donav1.OpenCalls) {
	item := proto.CloneOf(was)
	item.Variant, item.Streaming, item.WaitingMs = "", true, 0
	item.ClosedUnixMs = time.Now().UnixMilli()
	all := r.ended[was.Service]
	for i, earlier := range slices.Backward(all) {
		isNear := item.OpenedUnixMs-earlier.ClosedUnixMs < endedPause.Milliseconds()
		sameTarget := earlier.EndpointId == item.EndpointId && earlier.ConfigVersion == item.ConfigVersion
		if sameTarget && (isNear || len(all) >= maxOpen) {
			item.OpenedUnixMs = min(item.OpenedUnixMs, earlier.OpenedUnixMs)
			item.Count = max(item.Count, earlier.Count)
			item.OutsideBoundary = item.OutsideBoundary || earlier.OutsideBoundary
			all[i] = item
			return
		}
	}
	r.ended[was.Service] = append(all, item)
}

// takeOpen returns up to room entries. Random map order gives the services that do not fit their
// turn in a later batch. A list that may never fit is sent in parts. The caller holds r.mu.
func (r *Reporter) takeOpen(room int) (out []*donav1.OpenCalls) {
	for service, ended := range r.ended {
		n := min(len(ended), room/2-len(out))
		out = append(out, ended[:n]...)
		r.ended[service] = ended[n:]
		if n == len(ended) {
			delete(r.ended, service)
		}
	}
	for service, list := range r.open {
		left := room - len(out)
		switch {
		case len(list.calls) <= left:
			out = append(out, list.calls...)
			if list.calls[0].Count == 0 {
				delete(r.open, service)
			}
		case len(list.calls) > maxOpen/2:
			for range left {
				list.next %= len(list.calls)
				out = append(out, list.calls[list.next])
				list.next++
			}
			r.open[service] = list
		}
	}
	return out
}

// peekOpen returns up to room of the entries that name an endpoint, and removes none. The caller
// holds r.mu.
func (r *Reporter) peekOpen(room int) (out []*donav1.OpenCalls) {
	for _, ended := range r.ended {
		out = append(out, ended...)
	}
	for _, list := range r.open {
		if list.calls[0].EndpointId != "" {
			out = append(out, list.calls...)
		}
	}
	return out[:min(len(out), room)]
}
