package comparison

import (
	"fmt"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// MaxBake is the highest value of the bake setting.
const MaxBake = 30 * 24 * time.Hour

// CheckBake validates the bake setting.
func CheckBake(d time.Duration) error {
	if d < 0 || d > MaxBake || d%time.Second != 0 {
		return fmt.Errorf("must be whole seconds between 0 and %.0fh", MaxBake.Hours())
	}
	return nil
}

// A Bake applies second opinions and the ledger to a promoted variant, which has no control group.
// The variant takes the canary's place, and its fallback that of stable.
type Bake struct{ *statev1.BakeEvidence }

// A Fault is a route that fails on a baking variant. It is zero if there is none.
type Fault struct {
	Difference string // as SYMPTOM:ROUTE
	Detail     string
}

func (b Bake) recorder() Recorder { return Recorder{b.Comparison} }

// Served reports whether a call shows that its page works.
func (c Call) Served() bool {
	submittedForm := c.IsWrite() && c.leadsOn()
	return !c.Sample.GetForeignAsset() && (submittedForm || columnOf(c.Symptom, false) == colServed)
}

// leadsOn reports whether a call was redirected to an ordinary page, or to another site such as a
// payment provider.
func (c Call) leadsOn() bool {
	kind := c.Sample.GetRedirect()
	return c.Symptom == classify.Redirect && (kind == classify.WithinSite || kind == classify.ToOtherSite)
}

// IsWrite reports whether a call's method changes data.
func (c Call) IsWrite() bool { return isWrite(classify.Method(c.Route)) }

// Add records a sampled call to the variant or its fallback.
func (b Bake) Add(call Call, now time.Time) {
	r := b.recorder()
	if call.Served() {
		call = call.asNormal()
	}
	b.addToTurns(call, now)
	b.countOtherRequest(call)
	if call.Canary {
		b.addToPairs(call)
	}
	// The ledger would remember an outage of the fallback for the whole bake.
	if call.Canary || call.Served() {
		side(r.All.Counts, call.Canary).Requests++
		r.excusesRedirect(call)
		r.addToLedger(call, now)
	}
	b.nameSuspect(call)
}

// nameSuspect counts the visitors of a failing route, until they are enough for a reason to name it.
func (b Bake) nameSuspect(call Call) {
	r, hash := b.recorder(), classify.Hash(call.Route)
	failing := slices.ContainsFunc(r.Ledger.GetSuspects(), func(s *statev1.SuspectRoute) bool { return s.Route == hash })
	if !failing {
		return
	}
	route := r.route(call)
	if route == nil || route.Counts.Route == call.Route {
		return
	}
	call.Client = call.person()
	r.notePopularity(route, call)
	r.add(route, routeRows, call.asNormal())
	nameRoute(route, call.Route)
}

// ForgetSuccesses makes the ledger apply again to the routes that have worked on the variant. It is
// for a variant that has begun to fail widely, possibly in requests that get no second opinion.
func (b Bake) ForgetSuccesses() {
	l := b.Comparison.Ledger
	if l == nil {
		return
	}
	l.RecentFailures = 0
	for _, row := range rowsOf(l.Pages) {
		if row.has(flagCanaryServed) {
			row[colFlags] = row[colFlags]&^flagCanaryServed | flagWorkedBefore
		}
	}
}

// suspects evaluates each route that has only failed on the variant. Those that the fallback gets
// copies of are left to the second opinions.
func (b Bake) suspects() (all []finding) {
	c := &donav1.Comparison{}
	b.recorder().summarizeLedger(c)
	for _, route := range c.FailedRoutes {
		f := finding{kind: onlyFailed, failed: route, concern: failedRouteConcern(c, route), symptom: classify.ParseSymptom(route.Symptom), traffic: trafficOf(c, route)}
		copied := f.symptom == classify.Failure && b.copiesFailures(route)
		suspected := f.concern != NoConcern || callsForTurn(f)
		if suspected && !copied {
			all = append(all, f)
		}
	}
	return append(all, b.deadLinks()...)
}

func (b Bake) faultOf(f finding) Fault {
	fault := Fault{Difference: difference(f.symptom, f.failed.GetRoute())}
	if f.kind == deadLink {
		fault.Detail = b.describeDeadLink(f.failed)
	} else {
		fault.Detail, _ = f.describeFailedRoute(nil, b.Settings.GetVariant(), b.Settings.GetFallback())
	}
	return fault
}

// ProvenFault returns a fault that the fallback does not have.
func (b Bake) ProvenFault() Fault {
	for _, run := range b.Pairs {
		if b.provesFault(run) {
			return b.faultOfPairs(run)
		}
	}
	for _, f := range b.suspects() {
		if b.turnsConfirm(f) {
			return b.faultOf(f)
		}
	}
	return Fault{}
}

// FailingRoute names a route that has failed on the variant too often to be ignored, or is empty.
func (b Bake) FailingRoute() string {
	for _, f := range b.suspects() {
		if callsForTurn(f) {
			return f.failed.GetRoute()
		}
	}
	return ""
}

// Suspicion names a route that may be broken, or is empty.
func (b Bake) Suspicion() string {
	for _, run := range b.Pairs {
		if run.Pairs.GetDiffered() > 0 && !b.acceptsFailures(run) {
			return pageOfRun(run)
		}
	}
	for _, f := range b.suspects() {
		if !mayBeMistakes(f.failed) {
			return f.failed.GetRoute()
		}
	}
	return ""
}
