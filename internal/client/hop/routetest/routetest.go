// Package routetest selects the requests that a caller sends to the old version, while the hosts test
// a route. It moves only the next attempt of a client that has just failed. A test ends without the
// hosts too: when its time is up, or when the old version fails as well.
package routetest

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// retryTime is how long after a failure a client's next attempt is moved. A test also pauses for
	// that long after stopFailures in a row on the old version.
	retryTime    = 5 * time.Minute
	stopFailures = 2

	maxFailures       = 256
	maxClientFailures = 8
)

// Page has those fields of donav1.CallSample.
type Page struct {
	Route          string
	Query, Handler uint32
}

// is compares pages as the hosts do. The variables of a GraphQL operation in a URL cancel out in the sum.
func (p Page) is(other Page) bool {
	return p.Route == other.Route && p.Query+p.Handler == other.Query+other.Handler
}

// Accepted reports whether a list of differences covers a symptom of the page.
func (p Page) Accepted(differences []string, s classify.Symptom) bool {
	return classify.CoversSample(differences, s, &donav1.CallSample{Route: p.Route, Query: p.Query, Handler: p.Handler})
}

// Failure is a response with a symptom.
type Failure struct {
	Client    uint32
	Variant   string
	Page      Page
	Referrer  Page // the page that made the request; zero if there is none
	Symptom   classify.Symptom
	Shape     string // the symptom of its changed shape, if any
	Status    uint32
	Returning bool
	Retried   bool // the old version has had its attempt
	At        time.Time
}

// Failures has the latest failures of one service. It is safe for concurrent use, and its zero value is empty.
type Failures struct {
	mu     sync.Mutex
	latest []Failure // oldest first
	onOld  map[testKey]oldFailures
	logged []uint32
	turns  uint64 // a bit for each route, by its hash
}

type testKey struct {
	variant, symptom string
	route, query     uint32
}

func keyOf(t *donav1.RouteTest) testKey { return testKey{t.Variant, t.Symptom, t.Route, t.Query} }

type oldFailures struct {
	count  int // in a row
	latest time.Time
}

// Note replaces a client's failure on a page, or forgets it if there is no symptom.
func (f *Failures) Note(outcome Failure) {
	f.mu.Lock()
	defer f.mu.Unlock()
	own := 0
	for i := len(f.latest) - 1; i >= 0; i-- {
		other := &f.latest[i]
		if other.Client != outcome.Client || other.Variant != outcome.Variant {
			continue
		}
		own++
		if other.Page.is(outcome.Page) || own >= maxClientFailures {
			f.latest = slices.Delete(f.latest, i, i+1)
		}
	}
	if outcome.Symptom != classify.None || outcome.Shape != "" {
		f.latest = append(f.latest[max(0, len(f.latest)+1-maxFailures):], outcome)
	}
}

// RepeatsFirst is true for every other failed read of a route, which is then repeated on its own
// version before the old one gets a copy.
func (f *Failures) RepeatsFirst(route string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	bit := uint64(1) << (classify.Hash(route) % 64)
	f.turns ^= bit
	return f.turns&bit == 0
}

// NoteResult records how the old version did in a test.
func (f *Failures) NoteResult(t *donav1.RouteTest, failed bool, now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !failed {
		delete(f.onOld, keyOf(t))
		return
	}
	if f.onOld == nil {
		f.onOld = map[testKey]oldFailures{}
	}
	f.onOld[keyOf(t)] = oldFailures{count: f.onOld[keyOf(t)].count + 1, latest: now}
}

// Retain forgets the results of all other tests, so that an earlier outage does not delay a new one.
func (f *Failures) Retain(tests []*donav1.RouteTest) {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.onOld, func(key testKey, _ oldFailures) bool {
		return !slices.ContainsFunc(tests, func(t *donav1.RouteTest) bool { return keyOf(t) == key })
	})
}

// TestOf returns the running test that applies to a failure, or nil.
func (f *Failures) TestOf(tests []*donav1.RouteTest, failure Failure) *donav1.RouteTest {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.testOf(tests, failure, failure.At)
}

func (f *Failures) testOf(tests []*donav1.RouteTest, failure Failure, now time.Time) *donav1.RouteTest {
	for _, t := range tests {
		old := f.onOld[keyOf(t)]
		switch {
		case now.Unix() >= t.UntilUnix:
		case old.count >= stopFailures && now.Sub(old.latest) < retryTime:
		case t.Variant != failure.Variant, t.OnlyReturning && !failure.Returning:
		case t.Route != 0 && t.Route != classify.Hash(failure.Page.Route):
		case t.Query != 0 && t.Query != max(failure.Page.Query+failure.Page.Handler, classify.NoQuery):
		case t.Symptom == failure.Shape:
			return t
		case failure.Page.Accepted(t.Accepted, failure.Symptom):
		case t.Symptom == failure.Symptom.String(), slices.Contains(t.Statuses, failure.Status):
			return t
		}
	}
	return nil
}

// Take returns the test that moves a request, or nil. A failure moves one retry. Before that, it moves
// one reload of the page that made the request, because the fault may be in its form or script.
func (f *Failures) Take(tests []*donav1.RouteTest, client uint32, variant string, page Page, now time.Time) (t *donav1.RouteTest, isRetry bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := range f.latest {
		failure := &f.latest[i]
		switch {
		case failure.Client != client, failure.Variant != variant:
			continue
		case failure.Retried, now.Sub(failure.At) > retryTime:
			continue
		case !failure.Page.is(page) && failure.Referrer != page:
			continue
		}
		if t := f.testOf(tests, *failure, now); t != nil {
			failure.Retried, failure.Referrer = failure.Page.is(page), Page{}
			return t, failure.Retried
		}
	}
	return nil, false
}

// NewlyNamed returns the failed routes that have one of the hashes, unless the previous call had it too.
func (f *Failures) NewlyNamed(hashes []uint32) (routes []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, hash := range hashes {
		at := slices.IndexFunc(f.latest, func(failure Failure) bool { return classify.Hash(failure.Page.Route) == hash })
		if at >= 0 && !slices.Contains(f.logged, hash) {
			routes = append(routes, f.latest[at].Page.Route)
		}
	}
	f.logged = hashes
	return slices.Compact(routes)
}
