package inflight

import (
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// forgetAfter is how long an address is remembered without an endpoint. By then, TCP
// keepalive has closed an HTTP connection that its peer has lost.
const forgetAfter = 10 * time.Minute

// Moment orders connections and returns within this process. It is never 0 for a return.
type Moment uint64

var moments atomic.Uint64

// Now returns a Moment that is earlier than every later return.
func Now() Moment { return Moment(moments.Load()) }

// Returns records when the addresses of a service came back from an outage.
//
// While packets are dropped, a server discards its connections without the caller noticing.
// Each of them then fails a call with a reset. So a connection that is older than its
// address's last return must get no new calls.
type Returns struct {
	latest atomic.Pointer[map[string]Moment] // by address; replaced, never changed

	mu        sync.Mutex
	updates   uint64
	endpoints map[string]*listing // by ID
	addresses map[string]*presence
}

// listing is an endpoint as the latest snapshot lists it.
type listing struct {
	address, variant string
	serving          bool
	update           uint64
}

// presence is when an address was last in a snapshot, if only as a last resort.
type presence struct {
	update  uint64
	missing time.Time // zero until a snapshot lacks it
}

// Last returns the time of an address's last return, or 0.
func (r *Returns) Last(address string) Moment {
	if latest := r.latest.Load(); latest != nil {
		return (*latest)[address]
	}
	return 0
}

// Update applies a snapshot before any call is routed by it. A known address returns when an
// endpoint registers there, or stops being unhealthy or draining.
func (r *Returns) Update(p *decide.Program) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.endpoints == nil {
		r.endpoints, r.addresses = map[string]*listing{}, map[string]*presence{}
	}
	r.updates++
	var returned []string
	for i := range int32(p.Endpoints() + p.Unlisted()) {
		e, listed := p.Endpoint(i), int(i) < p.Endpoints()
		a := r.addresses[e.Address]
		if listed && r.list(&e, !p.Draining(i)) && a != nil {
			returned = append(returned, e.Address)
		}
		if a == nil {
			a = &presence{}
			r.addresses[e.Address] = a
		}
		*a = presence{update: r.updates}
	}
	maps.DeleteFunc(r.endpoints, func(_ string, l *listing) bool { return l.update != r.updates })
	for address, a := range r.addresses {
		switch {
		case a.update == r.updates:
		case a.missing.IsZero():
			a.missing = time.Now()
		case time.Since(a.missing) > forgetAfter:
			delete(r.addresses, address)
		}
	}
	r.record(returned)
}

// list records an endpoint, and reports whether it is new or has started to serve.
func (r *Returns) list(e *decide.Endpoint, serving bool) bool {
	l := r.endpoints[e.ID]
	isNew := l == nil || l.address != e.Address || l.variant != e.Variant
	if isNew {
		l = &listing{address: e.Address, variant: e.Variant}
		r.endpoints[e.ID] = l
	}
	recovered := serving && !l.serving
	l.serving, l.update = serving, r.updates
	return isNew || recovered
}

// Add records a return that no snapshot shows.
func (r *Returns) Add(address string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.record([]string{address})
}

// CutOff records a return of every listed address, because the caller may have lost its own
// network. It will not know when that is back, so it stops using its connections now.
func (r *Returns) CutOff() {
	r.mu.Lock()
	defer r.mu.Unlock()
	var listed []string
	for _, l := range r.endpoints {
		listed = append(listed, l.address)
	}
	r.record(listed)
}

func (r *Returns) record(returned []string) {
	if len(returned) == 0 {
		return
	}
	next := map[string]Moment{}
	if latest := r.latest.Load(); latest != nil {
		maps.Copy(next, *latest)
		maps.DeleteFunc(next, func(address string, _ Moment) bool { return r.addresses[address] == nil })
	}
	moment := Moment(moments.Add(1))
	for _, address := range returned {
		next[address] = moment
	}
	r.latest.Store(&next)
}

// PacketsLost reports whether a gRPC connection ended as it does during or after a network
// outage, and not because its server stopped. It uses the text, because gRPC drops the cause.
func PacketsLost(err error) bool {
	for _, symptom := range []string{"keepalive ping failed", "timed out", "connection reset", "forcibly closed", "no route to host", "network is unreachable"} {
		if strings.Contains(err.Error(), symptom) {
			return true
		}
	}
	return false
}
