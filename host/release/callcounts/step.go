package callcounts

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/text"
	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// maxCallers is how many callers a step tracks, and how many endpoints.
const maxCallers = 16

func countsKey(service string) string { return "svc/" + service + "/counts" }

// LoadCounts reads the counts of the rollout's current step. Of an earlier step's counts, only
// what spans the rollout remains, and nothing remains of another rollout's.
func LoadCounts(tx store.ReadTx, service string, r *statev1.Rollout) (*statev1.StepCounts, error) {
	c := &statev1.StepCounts{}
	if _, err := store.Load(tx, countsKey(service), c); err != nil {
		return nil, err
	}
	if c.GetRolloutId() != r.GetId() || c.GetStepIndex() != r.GetStepIndex() || c.GetWeightsVersion() != r.GetWeightsVersion() {
		earlier := c
		c = &statev1.StepCounts{RolloutId: r.GetId(), StepIndex: r.GetStepIndex(), WeightsVersion: r.GetWeightsVersion()}
		if earlier.GetRolloutId() == r.GetId() {
			carryOver(c, earlier, verdict.PlanOf(r.GetSpec()))
		}
	}
	for _, h := range []**statev1.Histogram{&c.Canary, &c.Stable, &c.LateCanary, &c.LateStable} {
		if *h == nil {
			*h = &statev1.Histogram{}
		}
	}
	return c, nil
}

func carryOver(c, earlier *statev1.StepCounts, p verdict.Plan) {
	c.EarlierStable = callstats.Sum(earlier.EarlierStable, earlier.Stable, earlier.LateStable)
	c.PagesWithoutSticky = earlier.PagesWithoutSticky
	c.Endpoints = earlier.Endpoints
	c.Routes = earlier.Routes
	for _, r := range c.Routes {
		r.LogEvidence = verdict.RouteEvidence(r)
		r.Step = nil
	}
	// The test calls of a 0% step do not use up the warm-up.
	if i := int(earlier.StepIndex); i < len(p.Steps) && p.Step(i).GetBasisPoints() > 0 {
		c.WarmupEndUnixMs = earlier.WarmupEndUnixMs
	}
}

// addToStep counts a call for the step if it was routed by the step's weights, and as a late
// call if by those of an earlier step. It also backdates the warm-up's calls in the batch.
func (b *Batch) addToStep(tx store.Tx, r *statev1.Rollout, counts *statev1.StepCounts) error {
	spec, changed := r.GetSpec(), false
	for i, call := range b.Calls {
		canary := call.GetVariant() == spec.GetCanaryVariant()
		h, late := counts.Canary, counts.LateCanary
		if !canary {
			h, late = counts.Stable, counts.LateStable
		}
		switch {
		case !canary && call.GetVariant() != spec.GetStableVariant():
			continue
		case ofStep(call, r):
		case ofRollout(call, r):
			h = late
		default:
			continue
		}
		if canary && startWarmup(counts, spec, b.Received) {
			changed = true
		}
		warming := inWarmup(counts, call, b.Received)
		if warming && canary {
			b.Calls[i] = backdated(call, counts)
			continue
		}
		before := callstats.Failures(h)
		b.count(h, call)
		if n := h.Requests - before.Total; n > 0 && call.GetRoute() != "" && !warming {
			addToRoutes(counts, spec, call, callstats.Rate{Bad: h.Errors - before.Bad, Total: n})
		}
		if canary {
			counts.Callers = addCaller(counts.Callers, b.callerCounts(call.GetCallerService(), call))
			counts.Endpoints = addCaller(counts.Endpoints, b.callerCounts(text.Line(call.GetEndpointId()), call))
		}
		counts.PagesWithoutSticky = counts.PagesWithoutSticky || call.GetSample().GetPageWithoutSticky()
		changed = true
	}
	if !changed {
		return nil
	}
	return store.Save(tx, countsKey(b.Service), counts)
}

// ofStep reports whether a call was routed in the current step. A call without a configuration
// version is attributed by its time.
func ofStep(call *donav1.CallOutcome, r *statev1.Rollout) bool {
	if call.GetConfigVersion() == 0 {
		return call.GetUnixMs() >= r.GetStepStartedUnixMs()
	}
	return call.GetConfigVersion() >= r.GetWeightsVersion()
}

// ofRollout reports whether a call was routed in any step of the rollout.
func ofRollout(call *donav1.CallOutcome, r *statev1.Rollout) bool {
	if started := r.GetStepsStartedMs(); call.GetConfigVersion() == 0 && len(started) > 0 {
		return call.GetUnixMs() >= r.GetStepStartedUnixMs()-(r.GetStepStartedMs()-started[0])
	}
	return r.GetFirstWeightsVersion() != 0 && call.GetConfigVersion() >= r.GetFirstWeightsVersion()
}

// startWarmup is called for each report about the canary. It reports whether that was the first
// one of a rollout with a warm-up.
func startWarmup(counts *statev1.StepCounts, spec *donav1.StartRolloutRequest, wall time.Time) bool {
	if spec.GetWarmupSeconds() == 0 || counts.WarmupEndUnixMs != 0 {
		return false
	}
	counts.WarmupEndUnixMs = wall.Add(units.Seconds(spec.GetWarmupSeconds())).UnixMilli()
	return true
}

// inWarmup reports whether a call began before the warm-up ended.
func inWarmup(counts *statev1.StepCounts, call *donav1.CallOutcome, wall time.Time) bool {
	return min(wall.UnixMilli(), call.GetUnixMs()-int64(call.GetLatencyUs()/1000)) < counts.GetWarmupEndUnixMs()
}

// backdated moves a call that outlasted the warm-up to its last second. Statistics then show the
// call, and the checks' recent windows do not.
func backdated(call *donav1.CallOutcome, counts *statev1.StepCounts) *donav1.CallOutcome {
	if call.GetUnixMs() > counts.GetWarmupEndUnixMs() {
		call = proto.CloneOf(call)
		call.UnixMs = counts.GetWarmupEndUnixMs()
	}
	return call
}

// callerCounts describes one reported call to the canary, under the name of its caller or endpoint.
func (b *Batch) callerCounts(name string, call *donav1.CallOutcome) *statev1.CallerCounts {
	var h statev1.Histogram
	b.count(&h, call)
	counts := &statev1.CallerCounts{
		Caller: name, Requests: h.Requests, Errors: h.Errors,
		Unanswered: callstats.Total(h.Abandoned), SlowestUs: call.GetLatencyUs(),
	}
	if call.GetCode() == "timeout" {
		counts.Timeouts = counts.Errors
	}
	return counts
}

// addCaller adds one caller's counts to a list. A full list keeps its worst callers.
func addCaller(callers []*statev1.CallerCounts, add *statev1.CallerCounts) []*statev1.CallerCounts {
	if add.Caller == "" {
		return callers
	}
	for _, c := range callers {
		if c.Caller == add.Caller {
			c.Requests += add.Requests
			c.Errors += add.Errors
			c.Unanswered += add.Unanswered
			c.Timeouts += add.Timeouts
			c.SlowestUs = max(c.SlowestUs, add.SlowestUs)
			return callers
		}
	}
	callers = append(callers, add)
	slices.SortFunc(callers, verdict.WorstFirst)
	return callers[:min(len(callers), maxCallers)]
}
