// Package summary builds the one message about a service's release: what is wrong, for whom, what the
// host does about it, and what a person can do. The terminal, the console, notifications and Kubernetes
// Events render it. It is derived from the host's records, and no decision reads it.
package summary

import (
	"cmp"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/release/callstats"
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
	// OwnGate means that a user's plugin has replaced the compare gate's, and gets the proofs during the steps.
	OwnGate bool
	// TestMessage is that of Status.Tests. It is set only for a person who has requested the status, so
	// that it reaches no notification or Kubernetes Event.
	TestMessage string
	// TestsRemedy is what a person must do before the canary's tests can have a result, or empty.
	TestsRemedy string
	Service

	// earlier selects what is known about the versions before the rollout's; see predecessor.go.
	earlier bool
}

// Service has the facts that a rollout's record lacks. If it is zero, the rollout is the service's
// newest, and its variants are running.
type Service struct {
	History *statev1.VariantHistory
	// Past means that a later rollout or an operator has moved the traffic since.
	Past bool
	// Outdated means that the service has a newer rollout. Then Past is set too.
	Outdated bool
	// Rolling means that the traffic follows the numbers of pods, which a rolling update is changing.
	Rolling bool
	// Running lists the variants that can serve. It is nil if that is unknown.
	Running map[string]bool
	// Replaced is set for a standby whose successor fails too many requests, with the text of that alarm.
	Replaced       *statev1.VariantRecord
	SuccessorAlarm string
	Blocker        string // why releases wait after a restore
	Outage         *donav1.Outage
	// Recent has the requests of the last minute. It is zero unless the release has trouble.
	Recent callstats.Rate
	// CanaryCrash is the latest crash of the rollout's canary. It is nil if that is unknown.
	CanaryCrash *statev1.Crash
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
	quotes    []*evidence // from the canary's tests; they follow the first evidence, and are never cut
	now       []string    // sentences
	actions   []*action
	stopped   string // see ReleaseSummary.stopped_predecessor
	attention bool
	failing   bool    // see ReleaseSummary.users_failing
	topics    []Topic // empty unless it raises an alarm
	// past is a clause about a variant that has been replaced since, such as "POST /save failed".
	past string
	// testedOn is the variant that a running test may return the traffic to.
	testedOn string
	// aboutRoutes means that the topics are routes.
	aboutRoutes bool
	// secondary means that its evidence is also shown under another finding's headline.
	secondary bool
	// minor means that it is only evidence if it is about the predecessor.
	minor bool
}

// findings returns what applies to the newest release, with the most urgent first.
func (in *Input) findings() []*finding {
	return applicable(
		in.deferredWithdrawal, in.undoneRollback, in.noInstance,
		in.recentCrashes, in.recentCanaryCrash, in.failingSuccessor, in.worseRoutes, in.breachedChecks, in.earlierCrashes, in.outage,
		in.restoreBlocker, in.stalled, in.awaitedOperator, in.testsWithoutResult, in.checksWithoutData, in.blockedRelease, in.earlierCanaryCrash,
		in.withdrawal, in.sharedFaults, in.excusedRoutes, in.held, in.uncaughtErrors, in.endedCrashes, in.endedFailures,
		in.awaitedBoundary, in.boundaryOnStandby, in.progress,
	)
}

func applicable(descriptions ...func() *finding) (all []*finding) {
	for _, describe := range descriptions {
		if f := describe(); f != nil {
			all = append(all, f)
		}
	}
	return all
}

// Of returns the summary of a release.
func Of(in Input) *donav1.ReleaseSummary {
	own, inherited := in.findings(), in.predecessorFindings()
	return in.render(own[0], own, cmp.Or(inherited...))
}

// render takes the findings of the lead's release, and the worst one of its predecessor, or nil.
func (in *Input) render(lead *finding, all []*finding, inherited *finding) *donav1.ReleaseSummary {
	f := *lead
	f.evidence = slices.Clone(lead.evidence)
	f.actions = offered(lead.actions)
	for _, other := range all {
		f.attention, f.failing = f.attention || other.attention, f.failing || other.failing
		if other != lead && other.secondary && other.variant == lead.variant {
			f.evidence = append(f.evidence, other.evidence...)
		}
	}
	if inherited != nil {
		in.addPredecessor(&f, inherited)
	}
	in.rank(&f)
	s := fit(&donav1.ReleaseSummary{
		Level: f.level, UsersFailing: f.failing, NeedsAttention: f.attention, Variant: f.variant, Headline: f.headline,
		Evidence: f.evidence, Actions: f.actions[:min(len(f.actions), maxActions)], StoppedPredecessor: f.stopped,
		Stage: in.stage(), MinSecondsLeft: uint32(in.StepsLeft.Seconds()), Details: in.details(),
	}, f.now)
	s.Evidence = slices.Insert(s.Evidence, min(1, len(s.Evidence)), f.quotes...)
	s.Evidence = s.Evidence[:min(len(s.Evidence), maxEvidence)]
	return s
}

// offered returns a copy without the actions that could not be built.
func offered(actions []*action) []*action {
	return slices.DeleteFunc(slices.Clone(actions), func(a *action) bool { return a == nil })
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
	return in.allConcerns(func(c *statev1.Concern) bool { return match(c) && in.describes(c.Variant, c.Control) })
}

// allConcerns includes those of its predecessor.
func (in *Input) allConcerns(match func(*statev1.Concern) bool) []*statev1.Concern {
	return slices.DeleteFunc(slices.Clone(in.History.GetSuspicions().GetConcerns()), func(c *statev1.Concern) bool {
		return !match(c) || !slices.Contains(in.Status.GetWarnings(), c.Warning)
	})
}

func (in *Input) runs(variant string) bool { return in.Running == nil || in.Running[variant] }

func (in *Input) canary() string { return in.Status.GetCanaryVariant() }
func (in *Input) stable() string { return in.Status.GetStableVariant() }
