package rollout

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/summary"
	"github.com/dodona-project/dodona/host/release/variants"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// This file collects the input of package summary.

type summarizer = func(summary.Input) *donav1.ReleaseSummary

// withTestMessage returns the summarizer for a person who has requested the status.
func withTestMessage(summarize summarizer) summarizer {
	return func(in summary.Input) *donav1.ReleaseSummary {
		in.TestMessage = in.Status.Tests.GetMessage()
		return summarize(in)
	}
}

// summaryInput takes a rollout with the rest of its status. A corrupt record of the service must not
// hide that status, so it only makes the summary less complete.
func (c *Controller) summaryInput(tx store.ReadTx, r *statev1.Rollout, st *donav1.RolloutStatus) (summary.Input, error) {
	in := summary.Input{Rollout: r, Status: st, Now: tx.Now(), OwnGate: c.gateReplaced()}
	if s, err := stateOf(r); err == nil {
		in.Share = cmp.Or(st.TrafficBasisPoints, s.trafficShare())
		in.StepsLeft = s.stepsLeft()
	}
	tests, err := c.Tests().Progress(tx, r)
	in.TestsRemedy = tests.Remedy
	if err == nil {
		in.Service, err = c.variants.Situation(tx, st.Service, r)
	}
	if errors.Is(err, store.ErrDamaged) {
		return in, nil
	}
	return in, err
}

// stepsLeft is the sum of the remaining steps' durations, and 0 unless the rollout progresses.
func (s State) stepsLeft() time.Duration {
	if s.Phase != Progressing {
		return 0
	}
	left := s.timeLeft()
	for step := s.Step + 1; step < len(s.Plan.Steps); step++ {
		left += s.Plan.durationWithDelay(step)
	}
	return left
}

// incidentOf describes the alarm of a service, which need not have had a rollout.
func (c *Controller) incidentOf(tx store.ReadTx, service string, texts []string) (summary.Incident, error) {
	r, st := &statev1.Rollout{}, &donav1.RolloutStatus{Service: service}
	err := records.LoadOptional(tx, records.Key(service), r)
	if err == nil && r.Id != "" {
		st, err = c.statusWithoutSummary(tx, service, r)
	}
	if err != nil {
		return summary.Incident{}, err
	}
	in, err := c.summaryInput(tx, r, st)
	return summary.IncidentOf(in, texts), err
}

// summaryOfTransition describes a record that is being written. It ignores an unreadable history, so
// that this cannot fail a rollback.
func (c *Controller) summaryOfTransition(tx store.ReadTx, d Decision, r *statev1.Rollout, f verdict.Fleet) *donav1.ReleaseSummary {
	s := d.Next
	st := &donav1.RolloutStatus{
		Service: r.Spec.GetService(), CanaryVariant: s.Plan.Canary, StableVariant: s.Plan.Stable, Steps: s.Plan.Steps,
		Reason: r.Reason, Analysis: cloneChecks(slices.Concat(r.Analysis, r.BuiltinChecks)), CanaryRequests: r.CanaryRequests, CanaryErrors: r.CanaryErrors,
		Difference: cmp.Or(differencesOf(r)...), Differences: classify.Uncovered(r.Accepted, r.AllDifferences), Tests: r.Tests,
	}
	s.cause.publish(st)
	if d.Decisive != nil { // a check after the promotion is not in the record
		st.Analysis = append(st.Analysis, d.Decisive.proto())
	}
	in := summary.Input{Rollout: r, Status: st, Share: s.trafficShare(), Now: tx.Now()}
	switch {
	case s.deferred != 0 && len(f.OnlyCanary) > 0 && !f.StableDown:
		in.Exception, in.Boundaries = s.Plan.Canary, f.OnlyCanary
	case in.Share > 0 && len(f.WithoutCanary) > 0:
		in.Exception, in.Boundaries = s.Plan.Stable, f.WithoutCanary
	}
	if r.Spec.GetWorker() { // its rollback does not wait for stable
		in.Running = map[string]bool{s.Plan.Stable: !f.StableDown, s.Plan.Canary: true}
	}
	withdraws := d.Event == Rollback || d.Event == WasAborted || s.deferred != 0
	if c.variants.Records != nil {
		in.OwnGate = c.gateReplaced()
		if history, err := c.variants.Records.VariantHistory(tx, st.Service); err == nil {
			if withdraws {
				history = &statev1.VariantHistory{Suspicions: variants.TroubleOfStable(history, r.Spec)}
			}
			in.History = history
			addWarnings(st, variants.Suspected(history)...)
		}
	}
	return summary.Of(in)
}
