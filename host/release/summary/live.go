package summary

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/residency/coverage"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// This file describes a rollout that is running.

func (in *Input) live() bool { return records.Live(in.Rollout) }

func (in *Input) inStep() bool { return in.live() && in.Rollout.GetStepStartedMs() != 0 }

// current returns the variant that should have most of the traffic, apart from a canary.
func (in *Input) current() string {
	if records.Promoted(in.Rollout) {
		return in.canary()
	}
	return in.stable()
}

// serving says who gets the traffic.
func (in *Input) serving() string {
	weighted := in.weighted()
	if weighted == "" || in.Exception == "" {
		return weighted
	}
	return in.Exception + " serves " + coverage.Name(in.Boundaries) + ", and elsewhere " + weighted
}

// weighted says who gets the traffic, apart from the boundaries that lack that variant.
func (in *Input) weighted() string {
	switch {
	case in.Past, in.current() == "":
		return ""
	case in.worker():
		return in.runningWorkers()
	case in.Rolling && records.Promoted(in.Rollout) && in.runs(in.stable()):
		return in.canary() + " is replacing " + in.stable()
	case in.live() && in.Share == units.FullShare:
		return in.canary() + " serves everyone"
	case in.inStep() && !in.runs(in.stable()) && in.runs(in.canary()):
		return in.stable() + " has no healthy instance, so requests fail over to " + in.canary()
	case in.live() && in.Share > 0:
		return fmt.Sprintf("%s gets %s%% of the traffic", in.canary(), units.Percent(in.Share))
	}
	return in.current() + " serves everyone"
}

func (in *Input) stage() string {
	switch {
	case !in.live(), in.Rollout.GetDeferred() != 0:
		return ""
	case in.inStep() && in.worker():
		return fmt.Sprintf("step %d of %d", in.Rollout.StepIndex+1, len(in.Status.Steps))
	case in.inStep():
		return fmt.Sprintf("step %d of %d, at %s%%", in.Rollout.StepIndex+1, len(in.Status.Steps), units.Percent(in.Share))
	case !in.Rollout.ReadyForTests:
		return "starting"
	case slices.ContainsFunc(in.awaitedChecks(), isTests):
		return "tests"
	case slices.ContainsFunc(in.awaitedChecks(), func(c *donav1.AnalysisResult) bool { return c.Provider == rehearse.Provider }):
		return "rehearsal"
	}
	return "checks before traffic"
}

// awaitedChecks returns the results that keep the rollout from continuing.
func (in *Input) awaitedChecks() []*donav1.AnalysisResult {
	return slices.DeleteFunc(slices.Clone(in.Status.Analysis), func(c *donav1.AnalysisResult) bool {
		return c.Verdict == donav1.Verdict_VERDICT_PASS || c.Advisory
	})
}

func checkLabel(c *donav1.AnalysisResult) string {
	if isTests(c) {
		return "Tests"
	}
	switch c.Name {
	case comparegate.CheckName:
		return "Comparison"
	case rehearse.CheckName:
		return "Rehearsal"
	case verdict.BoundariesName:
		return "Boundaries"
	case verdict.MTLSName:
		return "mTLS"
	case verdict.GateName:
		return "Error rate"
	}
	return c.Name
}

// awaitedEvidence says what the rollout waits for.
func (in *Input) awaitedEvidence() (lines []*evidence) {
	if !in.inStep() {
		return []*evidence{{Label: "Status", Text: withoutAdvice(in.Status.Reason)}}
	}
	for _, c := range in.awaitedChecks() {
		text := withoutAdvice(c.Detail)
		if c.Cause == donav1.AnalysisResult_CAUSE_EARLIER_STEP {
			text = "not measured in this step yet"
		}
		lines = append(lines, &evidence{Label: checkLabel(c), Text: text})
	}
	return lines
}

func (in *Input) restoreBlocker() *finding {
	if in.Blocker == "" {
		return nil
	}
	return &finding{
		level: warning, variant: in.current(), headline: "releases wait, because the store was restored", attention: true,
		evidence: []*evidence{{Label: "Restore", Text: in.Blocker}}, now: []string{in.serving()},
		topics: []Topic{topic(warning, 0, "restore")},
	}
}

// blockedRelease describes a newer variant whose rollout cannot start.
func (in *Input) blockedRelease() *finding {
	if in.live() || in.Past {
		return nil
	}
	for _, v := range slices.Backward(in.History.GetVariants()) {
		if v.Stage == statev1.VariantRecord_STAGE_WAITING && v.Blocker != "" && in.runs(v.Variant) {
			return &finding{
				level: notice, variant: v.Variant, headline: "the release of " + v.Variant + " cannot start", attention: true,
				evidence: []*evidence{{Label: "Cause", Text: v.Blocker}}, now: []string{in.serving(), "Dodona keeps trying"},
			}
		}
	}
	return nil
}

// stalled describes a rollout that has exceeded its progress deadline.
func (in *Input) stalled() *finding {
	if in.Status.GetAlarm() == "" || in.Rollout.GetDeferred() != 0 {
		return nil
	}
	f := cmp.Or(in.held(), in.testsWithoutResult(), &finding{variant: in.canary(), evidence: in.awaitedEvidence(), actions: []*action{in.abort()}})
	f.level, f.attention = warning, true
	f.headline = "the release of " + in.canary() + " is stuck"
	f.now = []string{in.serving(), "It has passed its progress deadline, and continues only when this is resolved"}
	f.topics = []Topic{topic(warning, 0, in.Rollout.Id, "deadline")}
	return f
}

func (in *Input) awaitedOperator() *finding {
	if in.Rollout.GetState() != donav1.RolloutStatus_STATE_PAUSED {
		return nil
	}
	f := &finding{level: notice, variant: in.canary(), attention: true, evidence: in.compared(), now: []string{in.serving()}}
	if in.Rollout.AwaitingApproval {
		f.headline = in.canary() + " has passed this step, and needs your approval"
		f.actions = []*action{in.control(donav1.ReleaseSummary_Action_KIND_APPROVE, "Approve", "approve"), in.abort()}
		return f
	}
	f.headline = "an operator has paused the release of " + in.canary()
	f.evidence = append([]*evidence{{Label: "Reason", Text: in.Rollout.Reason}}, f.evidence...)
	f.now = append(f.now, "A proven fault still rolls it back")
	f.actions = []*action{in.control(donav1.ReleaseSummary_Action_KIND_RESUME, "Resume", "resume"), in.abort()}
	return f
}

// held has no topic, because a hold is an event of its own.
func (in *Input) held() *finding {
	if in.Rollout.GetState() != donav1.RolloutStatus_STATE_HOLDING || in.Rollout.Deferred != 0 {
		return nil
	}
	f := &finding{level: warning, variant: in.canary(), attention: true, evidence: in.awaitedEvidence(), now: []string{in.serving()}}
	awaited := in.awaitedChecks()
	own := slices.IndexFunc(awaited, func(c *donav1.AnalysisResult) bool {
		return c.Name != comparegate.CheckName && c.Provider != verdict.Provider
	})
	switch {
	case in.Rollout.SharedFault && in.Rollout.SharedFaultEnded:
		f.level, f.attention = notice, false
		f.headline = in.canary() + " is on hold, to see whether recent errors return"
		f.now = append(f.now, "They have stopped, and the release continues by itself unless they return")
	case in.Rollout.SharedFault:
		f.level, f.attention = notice, false
		f.headline = in.canary() + " is on hold, because " + in.stable() + " has a fault too"
		f.now = append(f.now, "The release continues when that ends, so check what both versions depend on")
	case in.Status.Difference != "":
		f.headline = in.canary() + " is on hold, because " + in.suspicion()
		f.now = append(f.now, "Dodona has no proof yet, and keeps comparing")
		in.offerWayBack(f, in.stable())
		f.actions = append(f.actions, in.accept("Accept as intended", in.canary(), in.Status.Difference))
	case len(awaited) > 0 && !slices.ContainsFunc(awaited, isCurrent): // as after a restart of the host
		f.level, f.attention = notice, false
		f.headline = in.canary() + " is on hold until its checks are measured again"
		f.now = append(f.now, "That usually takes a few seconds, and the release then continues by itself")
		f.actions = []*action{in.report(in.canary())}
	case own >= 0:
		f.headline = in.canary() + " is on hold, because " + checkNamed(awaited[own].Name) + " has no result"
		f.now = append(f.now, "The release continues when the check passes, so look at the check and its data source")
		f.actions = []*action{in.abort(), in.report(in.canary())}
	case slices.ContainsFunc(awaited, isAboutUnansweredCalls):
		f.level = notice // one stall causes this too
		f.headline = in.canary() + " is on hold, because some requests got no response"
		f.now = append(f.now, "Dodona has no proof yet, and keeps comparing")
		f.actions = []*action{in.abort(), in.report(in.canary())}
	default:
		f.level = notice
		f.headline = in.canary() + " is on hold, because there is too little evidence"
		f.now = append(f.now, "The release continues by itself when there is enough")
		f.actions = []*action{in.abort(), in.report(in.canary())}
	}
	return f
}

// suspicion is a clause about the difference that the comparison examines. It is in the past tense if that
// is a route that has not failed in the last minute.
func (in *Input) suspicion() string {
	symptom, route := splitDifference(in.Status.Difference)
	a := in.assessment()
	onlyARoute := a.Suspected && a.Concern == comparison.NoConcern && a.Difference == in.Status.Difference
	if onlyARoute && !a.Failing {
		return clause(route, verbOf(symptom).past)
	}
	return clause(route, verbOf(symptom).present)
}

const unansweredName = "built-in unanswered calls"

func isAboutUnansweredCalls(c *donav1.AnalysisResult) bool {
	return c.Name == unansweredName && c.Provider == verdict.Provider
}

func isCurrent(c *donav1.AnalysisResult) bool {
	return c.Cause != donav1.AnalysisResult_CAUSE_EXPIRED && c.Cause != donav1.AnalysisResult_CAUSE_EARLIER_STEP
}

// slowStart is how long a version may be unhealthy at its start before that is worth a notice.
const slowStart = 20 * time.Second

// describeStart returns the level and the headline of a rollout that waits for its first healthy instance.
func (in *Input) describeStart() (donav1.ReleaseSummary_Level, string) {
	isLate := in.Now.Sub(units.FromMS(in.Rollout.CreatedMs)) >= slowStart
	switch {
	case in.Status.Cause == donav1.RolloutStatus_CAUSE_CRASHED_AT_STARTUP:
		return notice, in.canary() + " has crashed during its start"
	case in.Status.Cause == donav1.RolloutStatus_CAUSE_STARTING && isLate:
		return notice, in.canary() + " is running, but is not healthy yet"
	}
	return ok, "waiting for " + in.canary() + " to start"
}

// running describes a rollout without a problem.
func (in *Input) running() *finding {
	f := &finding{level: ok, variant: in.canary(), now: []string{in.serving()}}
	switch {
	case !in.inStep() && in.Rollout.ReadyForTests && len(in.failedAttempts()) > 0:
		f.level, f.evidence, f.actions = notice, in.failedAttempts(), []*action{in.abort()}
		f.headline = in.canary() + " cannot get " + in.work() + "s yet, because a check has no result"
		f.attention = true
		f.now = append(f.now, "Dodona repeats the check")
	case !in.inStep() && in.Rollout.ReadyForTests:
		f.headline = in.canary() + " is being checked before its first " + in.work()
	case !in.inStep():
		f.level, f.headline = in.describeStart()
		f.evidence = in.awaitedEvidence()
	case in.Status.Difference != "":
		f.level = notice
		f.headline = "checking whether " + in.suspicion() + " only on " + in.canary()
		f.evidence = in.awaitedEvidence()
		f.now = append(f.now, "This may be chance, so Dodona keeps comparing")
	default:
		f.headline = in.canary() + " is being released, with no fault so far"
		f.evidence = append(in.compared(), in.failedAttempts()...)
		in.noteTolerated(f, in.canary()+" is being released")
	}
	for _, c := range in.Status.Analysis {
		if c.Advisory && c.Verdict == donav1.Verdict_VERDICT_BREACH {
			f.level, f.headline = notice, in.canary()+" fails "+checkNamed(c.Name)+", which is advisory"
			f.evidence = append([]*evidence{{Label: checkLabel(c), Text: withoutAdvice(c.Detail)}}, f.evidence...)
		}
	}
	return f
}

// failedAttempts returns the checks that have been measured without a verdict. The comparison has none
// for most of a step.
func (in *Input) failedAttempts() (lines []*evidence) {
	for _, c := range in.awaitedChecks() {
		if c.Name != comparegate.CheckName && c.Provider != verdict.Provider && c.CheckedUnix != 0 {
			lines = append(lines, &evidence{Label: checkLabel(c), Text: withoutAdvice(c.Detail)})
		}
	}
	return lines
}
