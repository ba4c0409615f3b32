package rollout

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/text"
	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/summary"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Status shows a service's newest rollout, live or ended; nil when it never had
// one. Its analysis lists each query, in the order they were asked for, and last
// the built-in gate. A check is PASS only while a fresh measurement of this step
// says so: what was not measured, or too long ago, is MISSING.
func (c *Controller) Status(tx store.ReadTx, service string) (*donav1.RolloutStatus, error) {
	var r statev1.Rollout
	version, err := store.Load(tx, records.Key(service), &r)
	if err != nil || version == 0 {
		return nil, err
	}
	return c.statusOf(tx, service, &r)
}

// statusOf accepts the current record or an ended one.
func (c *Controller) statusOf(tx store.ReadTx, service string, r *statev1.Rollout) (*donav1.RolloutStatus, error) {
	return c.summarizedStatus(tx, service, r, withTestMessage(summary.Of))
}

func (c *Controller) summarizedStatus(tx store.ReadTx, service string, r *statev1.Rollout, summarize summarizer) (*donav1.RolloutStatus, error) {
	st, err := c.statusWithoutSummary(tx, service, r)
	if err != nil {
		return nil, err
	}
	in, err := c.summaryInput(tx, r, st)
	if err != nil {
		return nil, err
	}
	if in.SuccessorAlarm != "" {
		failing := &donav1.Alert{Kind: donav1.Alert_KIND_SUCCESSOR_FAILING, Text: in.SuccessorAlarm, Variant: in.Replaced.GetFailingSuccessor()}
		st.TypedAlarms = append(st.TypedAlarms, failing)
	}
	st.Summary, st.Outcome = summarize(in), summary.Outcome(in)
	if in.LeftNoWorker() {
		st.Reason += "; " + st.StableVariant + " is not running, so start it"
	}
	return st, nil
}

func (c *Controller) statusWithoutSummary(tx store.ReadTx, service string, r *statev1.Rollout) (*donav1.RolloutStatus, error) {
	s, err := stateOf(r)
	if err != nil {
		return nil, err
	}
	e := Evidence{Counts: Counts{Requests: r.GetCanaryRequests(), Errors: r.GetCanaryErrors()}}
	if s.Phase.Live() {
		current, err := c.scene(tx, service)
		if err != nil {
			return nil, err
		}
		e = current.evidence
	}
	in := s.input(e, tx.Now())
	counts, open := e.counts(), in.Traffic.CanaryOpen
	st := &donav1.RolloutStatus{
		Service: service, Id: s.ID, CanaryVariant: s.Plan.Canary, StableVariant: s.Plan.Stable,
		State: s.Phase.proto(), StepIndex: uint32(s.Step), Steps: s.Plan.Steps,
		StepStartedUnix: r.GetStepStartedUnixMs() / 1000, DwellMs: uint64(max(0, s.Dwell-s.unmeasured).Milliseconds()),
		CanaryRequests: counts.Requests, CanaryErrors: counts.Errors, CanaryCrashes: s.crashes,
		CanaryAbandoned: callstats.Total(e.Traffic.Step.Canary.GetAbandoned()), CanaryWaiting: open.Waiting(0), CanaryStreams: open.Streams(),
		AwaitingApproval: s.awaitingApproval, Automatic: r.GetSpec().GetAuto(), Worker: r.GetSpec().GetWorker(),
	}
	if update := e.fleet.Update; update != nil {
		st.TrafficBasisPoints = records.Pods{Canary: e.Endpoints, Stable: e.fleet.StableEndpoints, Proxies: int(update.JoinedProxies)}.Share(s.trafficShare())
	}
	for i := range min(len(r.GetSpec().GetSchedule()), len(s.Plan.Steps)) {
		step := s.Plan.step(i)
		st.Schedule = append(st.Schedule, &donav1.RolloutStep{
			BasisPoints: step.GetBasisPoints(), Seconds: uint32(s.Plan.durationWithDelay(i).Seconds()), Approval: step.GetApproval(),
		})
	}
	if !s.StepStarted.IsZero() {
		st.StepPercent = s.Plan.Steps[s.Step]
	}
	if s.Phase == Promoted {
		st.StepPercent = 100
	}
	if s.Phase.Live() {
		st.RequestsNeeded = in.RequestsNeeded()
		addWarnings(st, in.Warnings()...)
	} else {
		st.EndedUnix = r.GetEndedMs() / 1000
	}
	if s.Phase == Progressing && len(e.fleet.WithoutCanary)+len(e.fleet.WithoutMTLS) == 0 {
		st.SecondsLeft = uint32(in.TimeToPromotion().Seconds())
	}
	st.Difference = cmp.Or(differencesOf(r)...)
	if s.Phase == RolledBack { // scripts compare it with a symptom, and Differences has the name to accept
		st.Difference = cmp.Or(symptomOf(st.Difference), st.Difference)
	}
	if err := describeAccepted(tx, r, st); err != nil {
		return nil, err
	}
	if st.Tests, err = testsSummary(tx, r, st.Accepted); err != nil {
		return nil, err
	}
	if st.Bake, err = c.variants.BakeStatus(tx, service, r); err != nil {
		return nil, err
	}
	suspicions, err := c.variants.Warnings(tx, service, r)
	if err != nil {
		return nil, err
	}
	addWarnings(st, suspicions...)
	unreported := st.RequestsNeeded > 0 && counts.Requests == 0 && e.Traffic.Step.Stable.GetRequests() == 0
	evaluating := s.inStep() && s.deferred == 0 && !s.pausedAtZero()
	if alarm := s.alarm(); alarm != nil {
		if evaluating && unreported {
			alarm.Text += "; no caller reports requests: send them through dona proxy or the SDK, or set no_traffic"
		}
		st.Alarm, st.TypedAlarms = alarm.Text, []*donav1.Alert{alarm}
	}
	for i, q := range s.Plan.Queries {
		st.Analysis = append(st.Analysis, shown(r, s, e, i, q, tx.Now()))
	}
	if err := c.addAfterPromotion(tx, service, r, st); err != nil {
		return nil, err
	}
	boundaries, waits := s.boundaryCheck(e)
	capacity, short := s.capacityCheck(e)
	showsCapacity := capacity.Verdict != Pass || s.capacity.expired
	switch {
	case waits:
		st.Analysis = append(st.Analysis, boundaries.proto())
	case short && s.deferred == 0 && showsCapacity:
		st.Analysis = append(st.Analysis, capacity.proto())
	case len(e.fleet.WithoutMTLS) > 0 && s.deferred == 0: // it also explains a canary without requests
		st.Analysis = append(st.Analysis, s.mtlsCheck(e).proto())
	}
	switch {
	case s.pausedAtZero(): // its canary gets no requests, which says nothing about the callers
	case evaluating:
		for _, check := range trafficChecks(in) {
			st.Analysis = append(st.Analysis, check.proto())
		}
	case len(r.GetBuiltinChecks()) > 0:
		st.Analysis = append(st.Analysis, cloneChecks(r.GetBuiltinChecks())...)
	case st.Worker: // no error limit applies
	case s.Phase == Promoted && !s.Unverified && s.StepStarted.IsZero(): // a switch has no checks
	default:
		st.Analysis = append(st.Analysis, Check{}.from(in.IdleCheck()).proto())
	}
	if s.Phase == Aborted && c.variants.Fleet != nil {
		if st.CanaryFlags, err = c.variants.Fleet.FlagsRoutingTo(tx, service, s.Plan.Canary); err != nil {
			return nil, err
		}
	}
	s.cause.publish(st)
	if st.Reason = reason(s, e, st); s.Phase == Pending {
		queries, _ := s.queryChecks(e, tx.Now())
		st.Reason = s.waitingFor(queries, e)
		s.waitingCause(queries, e).publish(st)
	}
	if r.GetVerifyAfterUnix() != 0 && s.withdrawnShare > verdict.MaxComparableShare {
		st.Reason += "; verifying that " + s.Plan.Stable + " can serve"
	}
	return st, nil
}

// shown is a query's newest check as the record has it, aged to now.
func shown(r *statev1.Rollout, s State, e Evidence, i int, q Query, now time.Time) *donav1.AnalysisResult {
	if i >= len(r.GetAnalysis()) || i >= len(r.GetAnalysisBeganMs()) {
		c := Check{Name: q.Name, Provider: q.Provider, Detail: "not measured yet", cause: donav1.AnalysisResult_CAUSE_NOT_MEASURED, advisory: q.advisory}
		if q.gatesTraffic() && !s.awaitsChecks() {
			c = c.with(Pass, "applies only before the first step").because(donav1.AnalysisResult_CAUSE_NOT_APPLICABLE)
			// A new step clears the record's checks, but the result from before the first one remains.
			if i < len(e.Results) {
				if result := q.judge(e.Results[i], s.ID, s.Step, now); result.Verdict == Pass {
					c.Detail, c.cause = result.Detail, result.cause
				}
			}
		}
		return bounded(c.proto(), q)
	}
	result := proto.CloneOf(r.GetAnalysis()[i])
	began := units.FromMS(r.GetAnalysisBeganMs()[i])
	if age := now.Sub(began); s.inStep() && s.deferred == 0 && !q.once() && !began.IsZero() && age > q.fresh() && result.GetVerdict() != donav1.Verdict_VERDICT_MISSING {
		result.Verdict, result.Cause = donav1.Verdict_VERDICT_MISSING, donav1.AnalysisResult_CAUSE_EXPIRED
		result.Detail = fmt.Sprintf("stale: measured %s ago, valid for %s", age.Round(time.Second), q.fresh())
	}
	return bounded(result, q)
}

// bounded adds the bound to the line of a check that does not name it.
func bounded(r *donav1.AnalysisResult, q Query) *donav1.AnalysisResult {
	r.Bound = q.bound()
	if bound := r.Bound; (q.HasMin || q.HasMax) && !strings.Contains(r.GetDetail(), bound) {
		r.Detail = strings.TrimSpace(r.GetDetail() + " (bound: " + bound + ")")
	}
	return r
}

// reason is the one line for people: where the rollout is, what is left to
// serve, and what it lacks.
func reason(s State, e Evidence, st *donav1.RolloutStatus) string {
	switch {
	case s.Phase == Promoted && s.Unverified:
		return s.Reason + " (unverified: checks were skipped)"
	case !s.Phase.Live() || s.Phase == Pending:
		return s.Reason
	case s.deferred != 0:
		return fmt.Sprintf("deferred because %s %s: %s", s.Plan.Stable, cmp.Or(e.stableProblem(), "was unavailable"), s.Reason)
	case !s.inStep():
		return s.Reason + "; no step has started"
	}
	var b strings.Builder
	if s.Phase == Paused {
		fmt.Fprintf(&b, "%s; ", s.Reason)
	}
	left, share := s.timeLeft(), " at "+units.Percent(s.trafficShare())+" %"
	if st.Worker {
		share = ""
	}
	fmt.Fprintf(&b, "step %d of %d%s: observed for %s of %s, %s left", s.Step+1, len(s.Plan.Steps), share,
		(s.Dwell - s.unmeasured).Round(100*time.Millisecond), s.Plan.durationWithDelay(s.Step), left.Round(100*time.Millisecond))
	if s.Phase == Paused {
		b.WriteString(" (timer stopped)")
	}
	if s.Phase == Progressing && left == 0 && !s.measuredToEnd(e.Results) {
		b.WriteString("; waiting for the final measurement")
	}
	for _, a := range st.GetAnalysis() {
		if a.GetVerdict() != donav1.Verdict_VERDICT_PASS && !a.GetAdvisory() {
			fmt.Fprintf(&b, "; %s: %s %s", a.GetName(), strings.TrimPrefix(a.GetVerdict().String(), "VERDICT_"), a.GetDetail())
		}
	}
	if c, short := s.capacityCheck(e); short && s.capacity.expired {
		b.WriteString("; " + c.Detail)
	}
	if s.controlSplit {
		b.WriteString("; traffic is split evenly to compare with stable")
	}
	if e.fleet.CanaryExcluded != "" {
		b.WriteString("; " + e.fleet.CanaryExcluded)
	}
	if n := e.fleet.Disconnected; n > 0 {
		fmt.Fprintf(&b, "; canary endpoints recently lost, possibly crashed: %d", n)
	}
	if !s.GoneSince.IsZero() {
		fmt.Fprintf(&b, "; no eligible endpoint of %s for %s", s.Plan.Canary, s.Gone.Round(100*time.Millisecond))
	}
	return text.Clip(b.String()+e.fleet.CrashNote(), 2*maxReason)
}
