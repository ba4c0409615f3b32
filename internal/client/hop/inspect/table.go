package inspect

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/shape"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// These limits apply to each second.
	maxResponses      = 32
	maxBytes          = 256 << 10
	maxGroupResponses = 2 // of each variant

	maxGroups = 512
	// A group that is in regular use outlasts others by keepTime, and by twice that if it has JSON or
	// writes. So a crawler does not evict it.
	keepTime = 7 * 24 * time.Hour
)

// A Request has what may select the shape of a response. The numbers are hashes.
type Request struct {
	Route, Query, Handler uint32
	Parameters            uint32 // only their names
	Caller                shape.Caller
	Credentials, IsWrite  bool
}

func (r Request) withAnyValues() Request {
	r.Query = 0
	return r
}

// Table has the shapes of one service's responses. It is safe for concurrent use, and its zero value is empty.
type Table struct {
	mu      sync.Mutex
	groups  map[Request]*group
	release Release

	second           int64
	responses, bytes int
}

// A Release names the variants to compare. Old is empty if there is only one.
type Release struct {
	New, Old string
	Rollout  string // the ID, while it is running
}

// Follow changes the release. A new rollout forgets the earlier responses of its canary, whose name
// may have been used for another build.
func (t *Table) Follow(r Release) {
	t.mu.Lock()
	defer t.mu.Unlock()
	starts := r.Rollout != "" && r.Rollout != t.release.Rollout
	if starts {
		for _, g := range t.groups {
			g.forget(r.New)
		}
	}
	t.release = r
}

// Clear forgets all shapes.
func (t *Table) Clear() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.groups = nil
}

// Admit reports whether the limits allow reading another response.
func (t *Table) Admit(r Request, variant string, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.second != now.Unix() {
		t.second = now.Unix()
		t.responses, t.bytes = 0, 0
	}
	if t.responses >= maxResponses || t.bytes >= maxBytes {
		return false
	}
	if v := t.groups[r].find(variant); v != nil {
		hasChanges := t.groups[r].hasChanges() || t.groups[r.withAnyValues()].hasChanges()
		if !hasChanges && v.pauses(t.second) {
			return false
		}
		if !v.admit(t.second) {
			return false
		}
	}
	t.responses++
	return true
}

// A Response is what Observe requires of one.
type Response struct {
	Shape   *shape.Shape
	Bytes   int // that were read
	Variant string
	Client  uint32
}

// Observe records a response, and returns what it shows about the release's changes.
func (t *Table) Observe(r Request, resp Response, now time.Time) (observed []*donav1.ShapeObservation) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.bytes += resp.Bytes
	if r.Caller != shape.Program {
		resp.Shape = shape.OfKind(resp.Shape.Kind())
	}
	// Without credentials, the program is more likely a crawler or a monitor than a user of the API.
	ofPages := t.groups[Request{Route: r.Route, Caller: shape.OwnPage, Parameters: anyParameters}]
	belongsToPages := !r.Credentials && ofPages.isRegular()
	if r.Caller == shape.OwnPage {
		t.add(Request{Route: r.Route, Caller: shape.OwnPage, Parameters: anyParameters}, resp, now)
	}
	// The values in a query may select a handler, or may differ in every request. So there is a group for both.
	for _, key := range slices.Compact([]Request{r.withAnyValues(), r}) {
		g := t.add(key, resp, now)
		observed = append(observed, g.observe(t.release, resp, belongsToPages)...)
	}
	return observed[:min(len(observed), shape.MaxChanges)]
}

// anyParameters marks the group that only records that a site's pages call a route.
const anyParameters = 1

func (t *Table) add(key Request, resp Response, now time.Time) *group {
	g := t.groups[key]
	if g == nil {
		t.makeRoom()
		g = &group{key: key}
		t.groups[key] = g
	}
	g.add(resp, t.release)
	g.rank = now.Unix()
	if g.isRegular() {
		g.rank += int64(keepTime.Seconds())
	}
	g.hasData = g.hasData || key.IsWrite || resp.Shape.Kind() == shape.JSON
	if g.hasData {
		g.rank += int64(keepTime.Seconds())
	}
	return g
}

// makeRoom evicts a quarter of a full table.
func (t *Table) makeRoom() {
	if t.groups == nil {
		t.groups = map[Request]*group{}
	}
	if len(t.groups) < maxGroups {
		return
	}
	byRank := slices.SortedFunc(maps.Values(t.groups), func(a, b *group) int { return cmp.Compare(a.rank, b.rank) })
	for _, g := range byRank[:maxGroups/4] {
		delete(t.groups, g.key)
	}
}
