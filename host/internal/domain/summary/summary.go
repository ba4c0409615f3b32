// Package summary builds the one message about a service's release: what is wrong, for whom, what the
// host does about it, and what a person can do. The terminal, the console, notifications and Kubernetes
// Events render it. It is derived from the host's records, and no decision reads it.
package summary

import (
	"slices"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	ok      = donav1.ReleaseSummary_LEVEL_OK
	notice  = donav1.ReleaseSummary_LEVEL_NOTICE
	warning = donav1.ReleaseSummary_LEVEL_WARNING
	failed  = donav1.ReleaseSummary_LEVEL_FAILED
)

type (
	evidence = donav1.ReleaseSummary_Evidence
	action   = donav1.ReleaseSummary_Action
)

// Input is what a summary is built from.
type Input struct {
	Rollout *statev1.Rollout // empty if the service has had none
	Status  *donav1.RolloutStatus
	Share   uint32 // the canary's, in basis points
	// StepsLeft is the least time until the promotion, while a rollout progresses.
	StepsLeft time.Duration
	Now       time.Time
	Service
}

// Service has the facts that a rollout's record lacks. If it is zero, the rollout is the service's
// newest, and its variants are running.
type Service struct {
	History *statev1.VariantHistory
	// Past means that a later rollout or an operator has moved the traffic since.
	Past bool
	// Rolling means that the traffic follows the numbers of pods, which a rolling update is changing.
	Rolling bool
	// Running lists the variants that can serve. It is nil if that is unknown.
	Running map[string]bool
	// Replaced is set for a standby whose successor fails too many requests, with the text of that alarm.
	Replaced       *statev1.VariantRecord
	SuccessorAlarm string
	Blocker        string // why releases wait after a restore
	Outage         *donav1.Outage
	// Exception is a variant that serves all callers in Boundaries, because the intended one has no endpoint there.
	Exception  string
	Boundaries []string
}

// A finding is one thing that a summary could lead with.
type finding struct {
	level     donav1.ReleaseSummary_Level
	variant   string
	headline  string
	evidence  []*evidence
	now       []string // sentences
	actions   []*action
	stopped   string // see ReleaseSummary.stopped_predecessor
	attention bool
	topics    []Topic // empty unless it raises an alarm
	// aboutRoutes means that the topics are routes.
	aboutRoutes bool
	// secondary means that its evidence is also shown under another finding's headline.
	secondary bool
	// minor means that it does not lead while another variant is being released.
	minor bool
}

// findings returns what applies, with the most urgent first.
func (in *Input) findings() []*finding {
	var all, last []*finding
	for _, describe := range []func() *finding{
		in.deferredWithdrawal, in.undoneRollback, in.noInstance,
		in.worseRoutes, in.failingSuccessor, in.breachedChecks, in.outage,
		in.restoreBlocker, in.unknownWarning, in.stalled, in.awaitedOperator, in.checksWithoutData, in.blockedRelease,
		in.withdrawal, in.sharedFaults, in.excusedRoutes, in.held, in.uncaughtErrors, in.endedFailures,
		in.awaitedBoundary, in.boundaryOnStandby, in.progress,
	} {
		switch f := describe(); {
		case f == nil:
		case f.minor && in.live() && f.variant != in.canary():
			last = append(last, f)
		default:
			all = append(all, f)
		}
	}
	return append(all, last...)
}

// Of returns the summary of a release.
func Of(in Input) *donav1.ReleaseSummary {
	all := in.findings()
	return in.render(all[0], all)
}

func (in *Input) render(lead *finding, all []*finding) *donav1.ReleaseSummary {
	s := &donav1.ReleaseSummary{
		Level: lead.level, Variant: lead.variant, Headline: lead.headline, Stage: in.stage(),
		StoppedPredecessor: lead.stopped, Details: in.details(), NeedsAttention: in.Outage != nil,
	}
	s.MinSecondsLeft = uint32(in.StepsLeft.Seconds())
	s.Evidence = slices.Clone(lead.evidence)
	for _, f := range all {
		s.NeedsAttention = s.NeedsAttention || f.attention
		if f != lead && f.secondary && f.variant == lead.variant {
			s.Evidence = append(s.Evidence, f.evidence...)
		}
	}
	s.Actions = slices.DeleteFunc(slices.Clone(lead.actions), func(a *action) bool { return a == nil })
	s.Actions = s.Actions[:min(len(s.Actions), maxActions)]
	return fit(s, lead.now)
}

// details returns the warnings and alarms that the findings stand for.
func (in *Input) details() []string {
	texts := []string{in.Status.GetAlarm(), in.SuccessorAlarm, in.Blocker}
	texts = append(texts, in.warnings()...)
	return slices.DeleteFunc(texts, func(text string) bool { return text == "" })
}

// warnings returns those of the status that are about the new version, and not about settings.
func (in *Input) warnings() []string {
	return slices.DeleteFunc(slices.Clone(in.History.GetSuspicions().GetWarnings()), func(text string) bool {
		return !slices.Contains(in.Status.GetWarnings(), text)
	})
}

// concerns returns those of the release that match.
func (in *Input) concerns(match func(*statev1.Concern) bool) []*statev1.Concern {
	return slices.DeleteFunc(slices.Clone(in.History.GetSuspicions().GetConcerns()), func(c *statev1.Concern) bool {
		return !match(c) || !slices.Contains(in.Status.GetWarnings(), c.Warning)
	})
}

func (in *Input) runs(variant string) bool { return in.Running == nil || in.Running[variant] }

func (in *Input) canary() string { return in.Status.GetCanaryVariant() }
func (in *Input) stable() string { return in.Status.GetStableVariant() }
