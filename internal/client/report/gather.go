package report

import (
	"math/bits"
	"strings"
	"time"
	"unique"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// Bounds of one batch.
// A batch that is full of one thing still has room for the others.
const (
	maxItems     = 4096 // the host's limit
	maxCalls     = maxItems - maxExposures - maxAudits - maxApplied - maxOpen
	maxApplied   = 128
	maxOpen      = 256
	maxExposures = 1024
	maxAudits    = 896
	maxCode      = 32
	maxID        = 128
	// Beyond maxNamed items, calls lose their route, so that they aggregate and still fit.
	maxNamed = maxCalls * 3 / 4
)

// auditPeriod is how many seconds of equal decisions share an item. The host only checks
// that an item is recent, so finer timestamps would just fill the batch.
const auditPeriod = 10

// gather is a batch in the making: equal things are folded into one.
type gather struct {
	calls     map[callKey]*uint32 // successes
	failures  map[callKey]*uint32 // and abandoned calls; they share maxCalls with the successes
	samples   []sampledCall       // so do these
	exposures unitTable
	exposed   int // exposures: one per flag
	audits    map[auditKey]*uint32
	auditFrom int64 // the first second of the current auditPeriod
	gap       bool  // an audit did not fit
	crowded   bool  // merging its calls has freed too little room
	mark      mark  // set when it stops gathering

	prompt      bool                               // it has an item that must not be delayed
	delayedFrom int64                              // the first second of the current delayedPeriod
	groups      map[exposureGroup]*donav1.Exposure // exposures that no longer have their unit
	groupedAt   int64                              // the second in which they were last added to
}

type callKey struct {
	program   *decide.Program
	endpoint  int32
	success   bool
	abandoned bool
	uncounted bool
	latency   uint64 // microseconds, rounded
	second    int64
	code      string
	route     string
}

// exposureKey is a unit on a snapshot. Flags are told apart by bits, so that a
// decision that passed ten flags is looked up once.
type exposureKey struct {
	program *decide.Program
	unit    unit
}

// exposed is what a unit was exposed to.
type exposed struct {
	exposureKey
	missed uint64 // flags that did not take it, noted so far
	notes  []exposure
}

// exposure is a set of flags with the same outcome, noted at the same time.
type exposure struct {
	missed  uint64 // or
	flag    int32  // the one that decided; -1 = none
	reason  uint8
	variant string
	at      int64 // Unix milliseconds
}

type auditKey struct {
	program  *decide.Program
	view     *decide.View
	endpoint int32
	denied   bool
	second   int64
	id       string
}

func newGather() *gather {
	return &gather{calls: map[callKey]*uint32{}, failures: map[callKey]*uint32{}, audits: map[auditKey]*uint32{},
		groups: map[exposureGroup]*donav1.Exposure{}}
}

// reset empties a gather whose batch has been made, and keeps its memory.
func (g *gather) reset() {
	g.exposures.clear()
	clear(g.calls)
	clear(g.failures)
	clear(g.audits)
	clear(g.groups)
	*g = gather{calls: g.calls, failures: g.failures, exposures: g.exposures, audits: g.audits, groups: g.groups}
}

func (g *gather) callItems() int { return len(g.calls) + len(g.failures) + len(g.samples) }

func (g *gather) items() int { return g.callItems() + g.exposed + len(g.audits) }

func (g *gather) half() bool {
	exposed := g.exposed
	if !g.prompt {
		exposed = len(g.groups) // the next event groups the others
	}
	return g.callItems() > maxCalls/2 || exposed > maxExposures/2 || len(g.audits) > maxAudits/2
}

// add takes in one event and returns how many things had no room.
func (g *gather) add(e *event, now time.Time) (lost uint64) {
	if !g.prompt {
		now = g.delayedTime(now)
	}
	if e.view == nil {
		code, route := e.text[:len(e.text)-int(e.missed)], e.text[len(e.text)-int(e.missed):]
		if g.callItems() >= maxNamed || !g.prompt { // only rollouts use routes
			route = ""
		} else if e.unitLen > 0 {
			route = unique.Make(string(e.unit[:e.unitLen])).Value()
		}
		k := callKey{e.program, e.endpoint, e.success, e.denied, e.reason == uncountedCall, round(uint64(e.latency)), now.Unix(), clean(code, maxCode), route}
		if !e.success {
			return g.addFailure(k)
		}
		return count(g.calls, k, maxCalls-len(g.failures)-len(g.samples))
	}
	if e.unitLen != 0 {
		lost += g.expose(e, now)
	}
	// An audit says who served or that nobody may. When nobody could, for another
	// reason than residency, there is nothing to prove.
	if e.view.Constrained() && (e.denied || e.endpoint >= 0) {
		if age := now.Unix() - g.auditFrom; age < 0 || age >= auditPeriod {
			g.auditFrom = now.Unix()
		}
		k := auditKey{e.program, e.view, e.endpoint, e.denied, g.auditFrom, clean(e.text, maxID)}
		if count(g.audits, k, maxAudits) > 0 {
			lost, g.gap = lost+1, true
		}
	}
	return lost
}

// addFailure makes room for a failed or abandoned call, first by rounding its latency
// down to a power of two and then by evicting a success.
func (g *gather) addFailure(k callKey) (lost uint64) {
	if len(g.failures) > maxCalls/2 && k.latency > 0 {
		k.latency = 1 << (bits.Len64(k.latency) - 1)
	}
	lost = count(g.failures, k, maxCalls-len(g.samples))
	if g.callItems() > maxCalls {
		for success, n := range g.calls {
			delete(g.calls, success)
			return uint64(*n)
		}
	}
	return lost
}

// expose notes each flag that was evaluated. The same unit, flag and outcome on
// the same version is one exposure per batch.
func (g *gather) expose(e *event, now time.Time) (lost uint64) {
	if e.missed == 0 && e.flag < 0 {
		return 0
	}
	if len(g.exposures.units) > 0 && g.exposed+bits.OnesCount64(e.missed) >= maxExposures {
		g.groupExposures() // makes room while no host responds
	}
	k := exposureKey{e.program, e.who()}
	hash := k.hash()
	x := g.exposures.find(&k, hash)
	if x == nil {
		if g.exposed >= maxExposures {
			lost = uint64(bits.OnesCount64(e.missed))
			if e.flag >= 0 {
				lost++
			}
			return lost
		}
		x = g.exposures.add(&k, hash)
	}
	at := now.UnixMilli()
	fresh := e.missed &^ x.missed
	for g.exposed+bits.OnesCount64(fresh) > maxExposures {
		fresh &^= 1 << (bits.Len64(fresh) - 1)
		lost++
	}
	if fresh != 0 {
		x.missed |= fresh
		x.notes = append(x.notes, exposure{missed: fresh, flag: -1, at: at})
		g.exposed += bits.OnesCount64(fresh)
	}
	if e.flag < 0 {
		return lost
	}
	hit := exposure{flag: e.flag, reason: e.reason, variant: e.program.FlagVariant(e.flag, e.endpoint), at: at}
	for i := range x.notes {
		if n := &x.notes[i]; n.flag == hit.flag && n.reason == hit.reason && n.variant == hit.variant {
			return lost
		}
	}
	if g.exposed >= maxExposures {
		return lost + 1
	}
	x.notes = append(x.notes, hit)
	g.exposed++
	return lost
}

func count[K comparable](m map[K]*uint32, k K, most int) (lost uint64) {
	n := m[k]
	switch {
	case n == nil && len(m) >= most, n != nil && *n == 1<<31:
		return 1
	case n == nil:
		n = new(uint32)
		m[k] = n
	}
	*n++
	return 0
}

// clean cuts a text to size, valid and without control characters: one bad item
// must not spoil what a host would take.
func clean(s string, most int) string {
	bad := len(s) > most
	for i := 0; i < len(s) && !bad; i++ {
		bad = s[i] < 0x20 || s[i] >= 0x7f
	}
	if !bad {
		return s
	}
	s = strings.Map(func(r rune) rune {
		if r < 0x20 || r == 0x7f {
			return -1
		}
		return r
	}, strings.ToValidUTF8(s, ""))
	if len(s) > most {
		s = strings.ToValidUTF8(s[:most], "")
	}
	return s
}

// round keeps the five highest bits of a latency, so that outcomes fold: the error
// is at most 1 in 32.
func round(us uint64) uint64 {
	if drop := bits.Len64(us) - 5; drop > 0 {
		us += 1 << (drop - 1)
		us = us >> drop << drop
	}
	return us
}

func (k callKey) outcome(caller string, count uint32) *donav1.CallOutcome {
	e := k.program.Endpoint(k.endpoint)
	item := &donav1.CallOutcome{
		Service: k.program.Service(), Variant: e.Variant, EndpointId: e.ID, Success: k.success, LatencyUs: k.latency,
		UnixMs: k.second * 1000, Code: k.code, CallerService: caller, ConfigVersion: k.program.Version(), Count: count,
		LastResort: k.program.LastResort(k.endpoint), Route: k.route, Sampling: true,
	}
	if k.uncounted {
		item.Sample = &donav1.CallSample{Uncounted: true}
	}
	return item
}

// fill turns what was gathered into the items of a batch.
func (g *gather) fill(b *donav1.StatsBatch, caller string) {
	if !g.prompt {
		b.Calls = g.takeMergedCalls(caller)
	}
	g.fillCalls(b, caller)
	b.Exposures = g.exposureItems()
	if !g.prompt {
		g.dateDelayed(b, g.mark.through)
	}
	b.Audits = g.auditItems()
}

// fillCalls adds the calls to a batch, and does not change the gather.
func (g *gather) fillCalls(b *donav1.StatsBatch, caller string) {
	for _, calls := range []map[callKey]*uint32{g.calls, g.failures} {
		for k, n := range calls {
			list := &b.Calls
			if k.abandoned {
				list = &b.Abandoned
			}
			*list = append(*list, k.outcome(caller, *n))
		}
	}
	for _, s := range g.samples {
		call := s.outcome(caller, 1)
		call.Sample = s.proto()
		b.Calls = append(b.Calls, call)
	}
}

func (g *gather) auditItems() (items []*donav1.AuditEvent) {
	for k, n := range g.audits {
		a := &donav1.AuditEvent{
			Service: k.program.Service(), UnixMs: k.second * 1000, Decision: donav1.AuditEvent_DECISION_ALLOW,
			AllowedRegions: k.view.Allowed(), RuleId: k.program.RuleID(), RequestId: k.id, ConfigVersion: k.program.Version(), Count: *n,
		}
		if k.denied {
			a.Decision = donav1.AuditEvent_DECISION_DENY
		}
		if k.endpoint >= 0 {
			e := k.program.Endpoint(k.endpoint)
			a.EndpointId, a.EndpointRegion = e.ID, e.Region
		}
		items = append(items, a)
	}
	return items
}
