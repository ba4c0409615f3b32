package summary

import (
	"slices"

	"github.com/dodona-project/dodona/host/release/records"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// The host watches a promoted version while the next one is released, and that is often its fix. The
// newest release leads the summary, and the trouble of its predecessor is evidence.

// describes reports whether a fault of a variant, compared with control, belongs to the selected release.
// After a rollback, the restored variant is compared with the rejected one, as a part of that release.
func (in *Input) describes(variant, control string) bool {
	restored := in.Rollout.GetState() == donav1.RolloutStatus_STATE_ROLLED_BACK && control == in.canary()
	isNewest := in.Rollout.GetId() == "" || variant == in.canary() || restored
	return isNewest != in.earlier
}

// predecessorFindings returns the trouble of an earlier version, with the most urgent first.
func (in *Input) predecessorFindings() []*finding {
	if in.Outdated { // any other version is a later one
		return nil
	}
	p := *in
	p.earlier = true
	return applicable(
		p.undoneRollback, p.recentCrashes, p.failingSuccessor, p.worseRoutes, p.breachedChecks, p.earlierCrashes, p.checksWithoutData,
		p.sharedFaults, p.excusedRoutes, p.uncaughtErrors, p.endedCrashes, p.endedFailures,
	)
}

// hasReplaced reports whether the predecessor has lost its traffic. Its records remain until the next tick.
func (in *Input) hasReplaced() bool { return records.Promoted(in.Rollout) && !in.Past }

// addPredecessor adds a finding about the predecessor to f, which is about the newest release.
// Once that is promoted, it has replaced the fault, so f offers no way back for it.
func (in *Input) addPredecessor(f, inherited *finding) {
	first := inherited.evidence[:min(len(inherited.evidence), 1)]
	if in.hasReplaced() {
		f.evidence = slices.Insert(f.evidence, min(len(f.evidence), 1), first...)
		in.nameReplacedFault(f, inherited)
		return
	}
	if inherited.minor {
		f.evidence = append(f.evidence, first...)
		return
	}
	at := 0
	if f.level > notice {
		at = min(len(f.evidence), 1)
	}
	f.evidence = slices.Insert(f.evidence, at, first...)
	if f.variant != inherited.variant {
		f.headline += "; " + inherited.headline
	}
	hasOwnTrouble := f.level > notice
	if inherited.level > f.level { // a script must not take it for the level of the new version
		f.level, f.variant = inherited.level, inherited.variant
	}
	f.attention, f.failing = f.attention || inherited.attention, f.failing || inherited.failing
	if !in.live() { // the predecessor is all that serves
		f.now, f.stopped = inherited.now, inherited.stopped
		f.actions = slices.Concat(slices.DeleteFunc(slices.Clone(inherited.actions), isNoWayBack), f.actions)
		return
	}
	if !hasOwnTrouble { // the release's own next step comes first
		f.actions = slices.Concat(f.actions[:min(len(f.actions), 1)], offered(inherited.actions))
		f.stopped = inherited.stopped
	}
	if inherited.testedOn != "" {
		f.now = append(slices.Clone(f.now), "Dodona may still go back to "+inherited.testedOn+", which ends this release")
	}
}

func isNoWayBack(a *action) bool {
	return a.GetKind() != donav1.ReleaseSummary_Action_KIND_GO_BACK && a.GetKind() != donav1.ReleaseSummary_Action_KIND_GO_BACK_AND_START
}

func (in *Input) nameReplacedFault(f, inherited *finding) {
	if inherited.past == "" {
		return
	}
	replaces := "replaces " + inherited.variant + ", on which " + inherited.past
	if wasChecked := f.level == ok && in.Rollout.StepStartedMs != 0; wasChecked {
		f.headline = in.canary() + " is live, and " + replaces
		return
	}
	f.headline += "; it " + replaces
}
