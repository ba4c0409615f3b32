package summary

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/residency/coverage"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// This file describes how a rollout has ended.

// rollbackAttention is how long a rollback asks for a person's attention.
const rollbackAttention = 24 * time.Hour

// progress always applies.
func (in *Input) progress() *finding {
	switch {
	case in.live():
		return in.running()
	case records.Promoted(in.Rollout):
		return in.promotion()
	case in.Rollout.GetId() == "":
		return &finding{level: ok, headline: "no release is in progress"}
	case in.Rollout.CancelledRollback != "":
		return in.unfinishedRollback()
	}
	return &finding{
		level: notice, variant: in.canary(), headline: "the release of " + in.canary() + " has ended without a verdict",
		evidence: []*evidence{{Label: "Cause", Text: in.Rollout.Reason}}, now: []string{in.serving()},
	}
}

func (in *Input) assessment() comparison.Assessment {
	at := verdict.PlanOf(in.Rollout.GetSpec()).ComparisonQuery()
	if states := in.Rollout.GetAnalysisState(); at >= 0 && at < len(states) {
		return comparison.ParseAssessment(states[at])
	}
	return comparison.Assessment{}
}

// compared says how much evidence there is, and what the rehearsal has only noted.
func (in *Input) compared() (lines []*evidence) {
	var parts, passed []string
	for _, c := range in.Status.Analysis {
		switch {
		case c.Verdict != donav1.Verdict_VERDICT_PASS, c.Provider == verdict.Provider, c.Name == comparegate.CheckName:
		case isTests(c): // they have a line of their own
		case c.Provider == rehearse.Provider && c.Value > 0:
			parts = append(parts, count(int(c.Value), "page")+" before the first visitor")
		case c.Provider != rehearse.Provider && c.CheckedUnix != 0:
			passed = append(passed, c.Name)
		}
	}
	a, inStep := in.assessment(), in.Status.CanaryRequests+in.Status.CanaryAbandoned
	switch {
	case a.Compared+a.Failed > 0:
		parts = append(parts, comparedRequests(a))
	case inStep > 0: // the old version had none beside them
	case len(parts) > 0 && in.live():
		parts = append(parts, "no requests yet")
	case len(parts) > 0 && len(in.Rollout.AnalysisState) > 0:
		parts = append(parts, "no requests")
	}
	if len(parts) > 0 {
		lines = append(lines, &evidence{Label: "Compared", Text: strings.Join(parts, ", then "), OldText: in.stableFailures(a)})
	}
	lines = slices.Concat(lines, in.passedTests(), in.consoleErrors())
	hasFurtherFailures := in.Status.CanaryErrors > a.Failed || in.Status.CanaryAbandoned > 0
	if inStep > 0 && (a.Compared+a.Failed == 0 || hasFurtherFailures) {
		result := fmt.Sprintf("%d of %s failed", in.Status.CanaryErrors, count(inStep, "request"))
		if abandoned := in.Status.CanaryAbandoned; abandoned > 0 {
			result += fmt.Sprintf(", and callers gave up on %d", abandoned)
		}
		lines = append(lines, &evidence{Label: "Latest step", Text: result})
	}
	if len(passed) > 0 {
		lines = append(lines, &evidence{Label: "Passed", Text: passed[0] + andOthers(len(passed), "check")})
	}
	return lines
}

func comparedRequests(a comparison.Assessment) string {
	text := count(a.Compared+a.Failed, "request")
	if a.People > 0 {
		text += " from " + count(a.People, "user")
	}
	if a.Failed > 0 {
		text += fmt.Sprintf(", of which %d failed", a.Failed)
	}
	return text
}

// stableFailures puts the canary's failures in proportion. It is empty without any, or without stable's counts.
func (in *Input) stableFailures(a comparison.Assessment) string {
	if a.Failed == 0 || a.StableRequests == 0 {
		return ""
	}
	return fmt.Sprintf("%s: %d of %s failed", in.stable(), a.StableFailed, count(a.StableRequests, "request"))
}

// maxConsoleWords leaves room for the evidence that follows.
const maxConsoleWords = 14

// consoleErrors quotes the rehearsal's note about an error that only the canary's pages log.
func (in *Input) consoleErrors() (lines []*evidence) {
	for _, c := range in.Status.Analysis {
		if note := rehearse.ConsoleError(c.Detail); note != "" && c.Provider == rehearse.Provider {
			lines = append(lines, &evidence{Label: "Console error", Text: firstWords(note, maxConsoleWords), OldText: in.stable() + ": not logged"})
		}
	}
	return lines
}

func (in *Input) promotion() *finding {
	r := in.Rollout
	f := &finding{level: ok, variant: in.canary(), evidence: in.compared(), actions: []*action{in.report(in.canary())}}
	state := in.canary() + " is live"
	if in.Past {
		state = in.canary() + " was promoted"
	}
	f.headline = state + ", after " + duration(units.Millis(uint64(max(0, r.EndedMs-r.CreatedMs))))
	in.noteTolerated(f, state)
	switch a := in.assessment(); {
	case r.Unverified && r.ByOperator:
		f.level, f.headline = notice, state+", but an operator skipped its checks"
	case r.Unverified:
		f.level, f.headline = notice, state+", but there was too little evidence to check it"
	case r.StepStartedMs == 0:
		f.headline = state + ", after a switch without checks"
	case a.Difference != "":
		symptom, route := splitDifference(a.Difference)
		f.evidence = append(f.evidence, &evidence{Label: "Not proven", Text: clause(route, verbOf(symptom).past) + " at times"})
	}
	switch after := in.Status.AfterPromotion; after.GetState() {
	case donav1.AfterPromotionStatus_STATE_BREACHED, donav1.AfterPromotionStatus_STATE_UNCHECKED:
		f.level, f.headline = notice, state+", but did not pass all checks afterwards"
		f.evidence = append([]*evidence{{Label: "Checks", Text: after.Summary}}, f.evidence...)
	case donav1.AfterPromotionStatus_STATE_RUNNING:
		f.evidence = append(f.evidence, &evidence{Label: "Still running", Text: firstClause(after.Summary)})
	}
	if !in.Past {
		in.describeFallback(f)
	}
	return f
}

// noteTolerated puts a proven difference below its margin in the headline, after the version's state.
func (in *Input) noteTolerated(f *finding, state string) {
	t := in.assessment().Tolerated
	if t.Difference == "" {
		return
	}
	symptom, route := splitDifference(t.Difference)
	f.level = notice
	f.headline = state + ", but " + clause(route, verbOf(symptom).present) + " more often than on " + in.stable()
	counts := &evidence{Label: "Too few for a rollback", Text: in.canary() + ": " + t.OnCanary, OldText: in.stable() + ": " + t.OnStable}
	f.evidence = slices.Insert(f.evidence, 0, counts)
}

// describeFallback says what has not been tried yet, and which old version is still there.
func (in *Input) describeFallback(f *finding) {
	bake := in.History.GetBake()
	fallback := cmp.Or(bake.GetSettings().GetFallback(), in.stable())
	if bake.GetUntried() > 0 {
		untried := count(bake.Untried, "usual route")
		if bake.UntriedExample != "" {
			untried = bake.UntriedExample + andOthers(int(bake.Untried), "route")
		}
		f.evidence = append(f.evidence, &evidence{Label: "Watching", Text: untried + ", unused since the promotion"})
	}
	kept := slices.ContainsFunc(in.History.GetVariants(), func(v *statev1.VariantRecord) bool {
		return v.Variant == fallback && v.Stage == statev1.VariantRecord_STAGE_RETIRING
	})
	switch {
	case !kept || !in.runs(fallback) || in.worker():
		f.now = []string{in.serving()}
	case bake.GetUnproven() != "":
		f.now = []string{in.serving(), fallback + " stays ready until the usual routes have worked"}
	default:
		f.now = []string{in.serving(), fallback + " stays ready for its standby time"}
	}
}

// cause returns the rollout's own reason for a rollback or an abort.
func (in *Input) cause() *evidence {
	if in.Rollout.ByOperator { // those are a person's own words
		return &evidence{Label: "Cause", Text: in.Rollout.Reason}
	}
	reason := withoutAdvice(in.Rollout.Reason)
	for _, c := range in.Status.Analysis {
		if detail, found := strings.CutPrefix(reason, c.Name+": "); found {
			return &evidence{Label: checkLabel(c), Text: detail}
		}
	}
	return &evidence{Label: "Cause", Text: reason}
}

// withdrawal has no topic, because a rollback and an abort are events of their own.
func (in *Input) withdrawal() *finding {
	r := in.Rollout
	f := &finding{variant: in.canary(), evidence: []*evidence{in.cause()}, now: []string{in.serving()}, actions: []*action{in.report(in.canary())}}
	switch r.GetState() {
	case donav1.RolloutStatus_STATE_ABORTED:
		f.level, f.headline = notice, "the release of "+in.canary()+" was cancelled"
		if len(in.Status.CanaryFlags) > 0 {
			f.now = append(f.now, "Flags still route some users to "+in.canary())
		}
		return f
	case donav1.RolloutStatus_STATE_ROLLED_BACK:
	default:
		return nil
	}
	f.level, f.headline, f.quotes = failed, in.describeRollback(), in.regressions()
	if r.CancelledVariant != "" {
		f.now = append(f.now, "That also ended the release of "+r.CancelledVariant)
	}
	recent := in.Now.Sub(units.FromMS(r.EndedMs)) < rollbackAttention
	f.attention = recent && !r.ByOperator && !in.Past
	switch {
	case in.Past:
	case in.waitsForRetry():
		f.level, f.attention = notice, false
		f.headline = in.canary() + " was rolled back, and may now be released again"
		f.now = append(f.now, "Its next rollout begins when "+in.canary()+" runs, so start it if it has exited")
	case r.ByOperator:
	case in.Status.AfterPromotion.GetState() == donav1.AfterPromotionStatus_STATE_RESTORED_BREACHES:
		f.now = append(f.now, in.stable()+" fails that check too, so the cause is probably elsewhere")
		f.actions = append(f.actions, in.tryAgain(in.canary()))
	default:
		f.now = append(f.now, "Release a fix when you are ready")
		if !slices.ContainsFunc(in.Status.Differences, isServerError) {
			f.actions = append(f.actions, in.accept("Accept, then release again", in.canary(), in.Status.Differences...))
		}
	}
	return f
}

// waitsForRetry reports whether the quarantine of a canary has been lifted since its rollback.
func (in *Input) waitsForRetry() bool {
	return slices.ContainsFunc(in.History.GetVariants(), func(v *statev1.VariantRecord) bool {
		return v.Variant == in.canary() && v.Stage == statev1.VariantRecord_STAGE_WAITING
	})
}

// isServerError recognizes a difference that hardly anybody intends. The report still has its command.
func isServerError(difference string) bool {
	symptom, _ := splitDifference(difference)
	return symptom == classify.Failure.String()
}

func (in *Input) describeRollback() string {
	r, variant := in.Rollout, in.canary()
	breached := slices.IndexFunc(in.Status.Analysis, func(c *donav1.AnalysisResult) bool {
		return c.Verdict == donav1.Verdict_VERDICT_BREACH && !c.Advisory
	})
	outcome := variant + " was rolled back"
	if r.StepStartedMs == 0 && r.WithdrawnShare == 0 && !in.worker() {
		outcome = variant + " was stopped before its first visitor"
	}
	difference := cmp.Or(in.Status.Difference, cmp.Or(in.Status.Differences...))
	isItsOwn := func(name string) bool { return classify.OwnName(name) == difference }
	isOwn := classify.IsOwn(difference) || slices.ContainsFunc(slices.Concat(in.Status.Differences, in.Status.Accepted), isItsOwn)
	symptom, route := splitDifference(difference)
	rehearsed := breached >= 0 && in.Status.Analysis[breached].Provider == rehearse.Provider
	lostContent := symptom == classify.Empty.String() || r.LostContent
	switch {
	case r.ByOperator:
		return variant + " was rolled back on request"
	case breached >= 0 && isTests(in.Status.Analysis[breached]):
		return outcome + ", because it failed its tests"
	case breached >= 0 && in.Status.Analysis[breached].Name == verdict.UncaughtName && in.worker():
		return outcome + ", because it printed a new uncaught error"
	case rehearsed && route == "":
		return outcome + ", because it failed the rehearsal"
	case rehearsed && lostContent:
		return outcome + ", because " + route + " has lost its content"
	case difference != "" && !isOwn:
		return outcome + ", because " + clause(route, verbOf(symptom).past)
	case breached >= 0 && in.Status.Analysis[breached].Provider == verdict.Provider:
		return outcome + ", because its requests exceeded a limit"
	case breached >= 0:
		return outcome + ", because it failed " + checkNamed(in.Status.Analysis[breached].Name)
	case r.Crashes > 0 && in.worker():
		return outcome + ", because its command exited or its instance was lost"
	case r.Crashes > 0:
		return outcome + ", because it crashed or failed its health check"
	}
	return outcome
}

// deferredWithdrawal describes a rollback or an abort that waits for the old version.
func (in *Input) deferredWithdrawal() *finding {
	r := in.Rollout
	if !in.live() || r.Deferred == 0 {
		return nil
	}
	f := &finding{
		level: failed, variant: in.canary(), attention: true, evidence: []*evidence{in.cause()},
		failing:  !r.ByOperator && r.Deferred == donav1.RolloutStatus_STATE_ROLLED_BACK,
		headline: in.canary() + " should be rolled back, but " + in.stable() + " cannot serve",
		now:      []string{"The traffic returns as soon as " + in.stable() + " works", "Start or repair " + in.stable() + ", or release a fix"},
		actions:  []*action{in.report(in.canary())}, topics: []Topic{topic(failed, 0, r.Id, "deferred")},
	}
	if r.ByOperator {
		f.topics[0].Delay = startDelay
	}
	if r.Deferred == donav1.RolloutStatus_STATE_ABORTED {
		f.level, f.headline = warning, "the release of "+in.canary()+" should end, but "+in.stable()+" cannot serve"
	}
	if !in.runs(in.stable()) {
		f.stopped = in.stable()
	}
	if in.Exception != "" && in.Share == 0 {
		where := coverage.Name(in.Boundaries)
		f.headline += " " + where
		f.now = []string{in.serving(), "Start " + in.stable() + " in " + where + ", or release a fix"}
	}
	return f
}

// undoneRollback describes a version that has got its traffic back after a rollback.
func (in *Input) undoneRollback() *finding {
	b := in.History.GetBakeRollback()
	if b.GetAlarm() == "" || !slices.Contains(in.Status.GetWarnings(), b.Alarm) || !in.describes(b.Rejected, b.Restored) {
		return nil
	}
	f := &finding{
		level: failed, variant: b.Rejected, attention: true, failing: true, headline: strings.TrimSuffix(firstClause(b.Alarm), ", so release a fix"),
		now:     []string{in.serving(), "It still has its own fault, and Dodona moves no traffic again", "Release a fix"},
		actions: []*action{in.report(b.Rejected)}, topics: []Topic{topic(failed, 0, b.RolloutId, "undone")},
	}
	if in.canary() == b.Restored && !in.Rollout.ByOperator {
		f.evidence = []*evidence{in.cause()}
	}
	return f
}

// noInstance has no topic, because the callers' tracker raises an alarm if requests fail.
func (in *Input) noInstance() *finding {
	variant, other := in.current(), in.stable()
	if in.inStep() {
		variant = in.canary()
	}
	waitsForStart := in.live() && !in.inStep()
	isMissing := variant != "" && !in.runs(variant)
	if in.Past || waitsForStart || !isMissing {
		return nil
	}
	if in.worker() {
		return in.stoppedWorker(variant)
	}
	f := &finding{level: failed, variant: variant, headline: variant + " has no healthy instance", attention: true}
	switch {
	case in.inStep() && in.runs(other):
		f.level, f.now = warning, []string{"Dodona rolls back to " + other + " unless " + variant + " recovers"}
		in.offerWayBack(f, other)
	case in.runs(other) && in.keepsCrashing(variant): // that warning must not come and go with each restart
		return nil
	case in.runs(other):
		f.level, f.now = warning, []string{"Requests fail over to " + other + ", unless the last resort is turned off"}
		if records.WhyBarred(in.History, other) != "" {
			f.level, f.failing = failed, true
			f.now = []string{other + " gets no requests unless you go back to it", "Start or repair " + variant + ", or release another version"}
		}
		// After a switch, such as a return to an earlier version, the other one is what the operator has left.
		if in.Rollout.StepStartedMs != 0 {
			in.offerWayBack(f, other)
		}
	default:
		f.failing = true
		f.now = []string{"Start or repair " + variant + ", or release another version"}
	}
	return f
}
