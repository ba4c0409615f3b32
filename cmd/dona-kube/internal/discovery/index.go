// Package discovery joins EndpointSlices, pod labels and node labels into endpoints. The work
// for a pod change depends on the size of its slice, not of its service. dona-kube runs it as
// the source for package publish.
package discovery

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/dodona-project/dodona/cmd/dona-kube/internal/publish"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// reportAfter hides pod problems that only result from one watch lagging behind another.
const reportAfter = 3 * time.Second

// An Index is a publish.Source that Watch keeps current. It is safe for concurrent use.
type Index struct {
	bindings     Bindings
	variantLabel string
	changed      chan struct{}

	mu       sync.Mutex
	slices   map[string]slice    // by namespace/name
	slicesOf map[string][]string // by pod UID
	pods     map[string]pod      // by UID
	regions  map[string]string   // by node
	dirty    map[publish.Key]bool
	skipped  map[publish.Key]skippedPod
	synced   bool
	apiError error

	gated         map[string]map[string]GatedPod // by namespace and UID; a nil entry is not known yet
	gatedProblems []string
}

type pod struct {
	namespace, variant string
	created            int64
}

type skippedPod struct {
	namespace, name string
	cause           error
	since           time.Time
}

var errPortConflict = errors.New("several Services select it with different ports")

// NewIndex returns an empty index that takes variants from the given pod label.
func NewIndex(bindings Bindings, variantLabel string) *Index {
	return &Index{
		bindings: bindings, variantLabel: variantLabel, changed: make(chan struct{}, 1),
		slices: map[string]slice{}, slicesOf: map[string][]string{}, pods: map[string]pod{}, regions: map[string]string{},
		dirty: map[publish.Key]bool{}, skipped: map[publish.Key]skippedPod{}, gated: map[string]map[string]GatedPod{},
	}
}

// update makes a change under the lock, and wakes the publisher if there is work.
func (x *Index) update(change func()) {
	x.mu.Lock()
	defer x.mu.Unlock()
	synced := x.synced
	if change(); x.synced && (!synced || len(x.dirty) > 0) {
		select {
		case x.changed <- struct{}{}:
		default:
		}
	}
}

// sliceChanged, like podChanged and nodeChanged, gets nil for an object that does not exist.
func (x *Index) sliceChanged(from, to *discoveryv1.EndpointSlice) {
	name := cmp.Or(to, from).Namespace + "/" + cmp.Or(to, from).Name
	old, next := x.slices[name], slice{}
	delete(x.slices, name)
	if to != nil {
		next = readSlice(to, x.bindings)
		x.slices[name] = next
	}
	for uid, m := range old.members {
		if next.service != old.service || next.members[uid] != m {
			x.dirty[publish.Key{Service: old.service, ID: uid}] = true
			x.slicesOf[uid] = slices.DeleteFunc(x.slicesOf[uid], func(s string) bool { return s == name })
			if len(x.slicesOf[uid]) == 0 {
				delete(x.slicesOf, uid)
			}
		}
	}
	for uid, m := range next.members {
		if next.service != old.service || old.members[uid] != m {
			x.dirty[publish.Key{Service: next.service, ID: uid}] = true
			x.slicesOf[uid] = append(x.slicesOf[uid], name)
		}
	}
}

func (x *Index) podChanged(from, to *metav1.PartialObjectMetadata) {
	if from != nil && (to == nil || to.UID != from.UID) { // a relist reports a recreated pod as an update
		delete(x.pods, string(from.UID))
		x.markPod(string(from.UID))
	}
	if to == nil {
		return
	}
	if next := (pod{to.Namespace, to.Labels[x.variantLabel], to.CreationTimestamp.Unix()}); next != x.pods[string(to.UID)] {
		x.pods[string(to.UID)] = next
		x.markPod(string(to.UID))
	}
}

func (x *Index) nodeChanged(from, to *metav1.PartialObjectMetadata) {
	name := cmp.Or(to, from).Name
	old := x.regions[name]
	delete(x.regions, name)
	if to != nil {
		x.regions[name] = to.Labels[corev1.LabelTopologyRegion]
	}
	if x.regions[name] == old {
		return
	}
	for _, s := range x.slices {
		for uid, m := range s.members {
			if m.node == name {
				x.markPod(uid)
			}
		}
	}
}

func (x *Index) markPod(uid string) {
	for _, name := range x.slicesOf[uid] {
		x.dirty[publish.Key{Service: x.slices[name].service, ID: uid}] = true
	}
}

// Changed implements publish.Source.
func (x *Index) Changed() <-chan struct{} { return x.changed }

// Current implements publish.Source.
func (x *Index) Current() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.synced && x.apiError == nil
}

// TakeChanges implements publish.Source. The oldest pods come first, because a service
// that holds new variants gives all traffic to the first variant that it sees.
func (x *Index) TakeChanges(all bool) []publish.Key {
	x.mu.Lock()
	defer x.mu.Unlock()
	if all {
		for uid := range x.slicesOf {
			x.markPod(uid)
		}
	}
	dirty := x.dirty
	x.dirty = map[publish.Key]bool{} // a cleared map would keep its capacity, and be slow to iterate
	return slices.SortedFunc(maps.Keys(dirty), func(a, b publish.Key) int { return cmp.Compare(x.pods[a.ID].created, x.pods[b.ID].created) })
}

// Endpoint implements publish.Source.
func (x *Index) Endpoint(key publish.Key, published *donav1.SyncedEndpoint) *donav1.SyncedEndpoint {
	x.mu.Lock()
	defer x.mu.Unlock()
	var members []member
	for _, name := range x.slicesOf[key.ID] {
		if s := x.slices[name]; s.service == key.Service {
			members = append(members, s.members[key.ID])
		}
	}
	since := cmp.Or(x.skipped[key].since, time.Now())
	delete(x.skipped, key)
	if len(members) == 0 {
		return nil
	}
	endpoint, err := x.join(key.ID, members, published)
	if err != nil {
		x.skipped[key] = skippedPod{members[0].namespace, members[0].pod, err, since}
	}
	return endpoint
}

// join merges a pod's slice entries. If its port has become ambiguous, a published pod
// keeps the old one: adding a port to a Service must not take it down.
func (x *Index) join(uid string, members []member, published *donav1.SyncedEndpoint) (_ *donav1.SyncedEndpoint, problem error) {
	m, p := members[0], x.pods[uid]
	for _, other := range members[1:] {
		m.state = min(m.state, other.state)
		if other.ip.Less(m.ip) { // IPv4 first
			m.ip = other.ip
		}
		if other.port != m.port {
			m.port, problem = 0, errPortConflict
		}
	}
	if previous, err := netip.ParseAddrPort(published.GetAddress()); err == nil && m.port == 0 {
		m.port = previous.Port()
	}
	all, expected := x.gated[m.namespace]
	gated, ok := all[uid]
	if ok {
		p.namespace, p.variant, m.state = m.namespace, gated.Variant, gated.adjust(m.state)
	} else if all != nil && p.variant == "" && published != nil { // it was deleted, or outlives its Deployment
		p.namespace, p.variant, m.state = m.namespace, published.Variant, GatedPod{Leaving: true}.adjust(m.state)
	}
	switch {
	case expected && all == nil && p.variant == "":
		return published, problem
	case m.port == 0, published == nil && (gated.Hidden || m.state != ready && !gated.CrashLoop): // a pod that is still starting has not crashed
		return nil, problem
	case p.variant == "" || p.namespace != m.namespace:
		return nil, errors.New("skipped, because it lacks the label " + x.variantLabel)
	case limits.OptionalName(m.zone) != nil: // the only field that Kubernetes does not validate
		return nil, fmt.Errorf("skipped, because its zone %s is invalid", limits.Quote(m.zone))
	}
	return &donav1.SyncedEndpoint{
		Id: uid, Address: netip.AddrPortFrom(m.ip, m.port).String(), Variant: p.variant, Region: x.regions[m.node], Zone: m.zone,
		Draining: m.state <= terminating, Stopped: m.state == stopped, Failed: m.state == notReady,
	}, problem
}

// Problems implements publish.Source.
func (x *Index) Problems() (problems []string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.apiError != nil {
		problems = append(problems, "cannot read from the Kubernetes API server; keeping the last known endpoints: "+x.apiError.Error())
	}
	services, pods := map[string]bool{}, map[string]bool{}
	for _, s := range x.slices {
		if s.problem != "" {
			services[s.problem] = true
		}
	}
	for key, p := range x.skipped {
		if time.Since(p.since) >= reportAfter {
			pods[fmt.Sprintf("Pod %s/%s of service %s: %v", p.namespace, p.name, key.Service, p.cause)] = true
		}
	}
	return slices.Concat(problems, x.gatedProblems, slices.Sorted(maps.Keys(services)), slices.Sorted(maps.Keys(pods)))
}
