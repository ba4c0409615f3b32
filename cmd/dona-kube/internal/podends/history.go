package podends

import (
	"maps"
	"slices"
	"sync"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	retention = 24 * time.Hour // of an end, for hosts that are unavailable
	maxNames  = 20_000         // of pods with ends; the oldest are dropped first
	maxEnds   = 8              // for one name, which a StatefulSet reuses
)

// A History remembers the recent ends of the cluster's pods. Its zero value is ready to use.
type History struct {
	mu   sync.Mutex
	ends map[string][]end // by NAMESPACE/NAME, oldest first
}

// observe records a change of a pod. before is nil for a pod that is seen for the first time, and
// after for a deleted one.
func (h *History) observe(before, after *pod, now time.Time) {
	switch {
	case before == nil:
		before = new(pod)
	case after == nil:
		h.addDeletion(before, now, now)
		return
	case before.UID != after.UID: // the watch has missed the deletion
		h.addDeletion(before, after.CreationTimestamp.Time, now)
		before = new(pod)
	}
	if !after.stopped.Equal(before.stopped) && !after.stopped.IsZero() {
		h.add(after, end{at: after.stopped, addresses: after.addresses, noticed: now})
	}
	if after.finished && !before.finished { // its addresses may already be released
		h.add(after, end{at: now, addresses: slices.Concat(before.addresses, after.addresses), noticed: now})
	}
}

func (h *History) addDeletion(p *pod, at, now time.Time) {
	h.add(p, end{at: at, addresses: p.addresses, grace: p.grace, noticed: now})
}

func (h *History) add(p *pod, e end) {
	e.created = p.CreationTimestamp.Time
	name := p.Namespace + "/" + p.Name
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.ends) >= 2*maxNames { // no Reporter prunes until the controller has enrolled
		h.pruneLocked(e.noticed)
	}
	if h.ends == nil {
		h.ends = map[string][]end{}
	}
	ends := append(h.ends[name], e)
	h.ends[name] = ends[max(0, len(ends)-maxEnds):]
}

// prune applies the limits, and reports whether any end remains.
func (h *History) prune(now time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.pruneLocked(now)
	return len(h.ends) > 0
}

func (h *History) pruneLocked(now time.Time) {
	latest := func(ends []end) time.Time { return ends[len(ends)-1].noticed }
	maps.DeleteFunc(h.ends, func(_ string, ends []end) bool { return now.Sub(latest(ends)) > retention })
	if excess := len(h.ends) - maxNames; excess > 0 {
		oldestFirst := func(a, b string) int { return latest(h.ends[a]).Compare(latest(h.ends[b])) }
		for _, name := range slices.SortedFunc(maps.Keys(h.ends), oldestFirst)[:excess] {
			delete(h.ends, name)
		}
	}
}

// match returns a report for each missing caller that is known to have stopped.
func (h *History) match(missing []*donav1.MissingPod) (reports []*donav1.DeletedPod) {
	h.mu.Lock()
	defer h.mu.Unlock()
	var others []*donav1.MissingPod
	for _, caller := range missing {
		ends := h.ends[caller.GetPod()]
		if i := slices.IndexFunc(ends, func(e end) bool { return e.covers(caller) }); i >= 0 {
			stopped := max(ends[i].at.UnixMilli(), caller.GetSinceUnixMs())
			reports = append(reports, &donav1.DeletedPod{Pod: caller.GetPod(), Address: caller.GetAddress(), DeletedUnixMs: stopped})
		} else if len(ends) > 0 {
			others = append(others, caller)
		}
	}
	// A report ends every caller at that pod and address that was last heard by its time, so it is
	// left out if one of those may still run.
	return slices.DeleteFunc(reports, func(r *donav1.DeletedPod) bool {
		return slices.ContainsFunc(others, func(other *donav1.MissingPod) bool {
			return other.GetPod() == r.Pod && other.GetAddress() == r.Address && other.GetSinceUnixMs() <= r.DeletedUnixMs
		})
	})
}
