package summary

import (
	"fmt"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/verdict"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// This file describes a canary that has crashed, and a promoted version that crashes repeatedly.

const (
	// crashLead is how long after a crash no other warning takes the headline.
	crashLead = 5 * time.Minute
	// crashAftermath is how long after a crash a failed request may be due to it.
	crashAftermath = time.Minute
)

func isCrashing(c *statev1.Concern) bool {
	return c.Kind == statev1.Concern_KIND_CRASHES && c.EndedUnix == 0
}

// keepsCrashing reports whether a variant has a warning about its crashes.
func (in *Input) keepsCrashing(variant string) bool {
	return slices.ContainsFunc(in.allConcerns(isCrashing), func(c *statev1.Concern) bool { return c.Variant == variant })
}

// crashesLead reports whether crashes are the likely cause of a release's other warnings. Otherwise they
// must not hide a fault that has begun since.
func (in *Input) crashesLead(c *statev1.Concern) bool {
	latest := time.Unix(c.LatestUnix, 0)
	routes := in.concerns(continues)
	failedSince := slices.ContainsFunc(routes, func(route *statev1.Concern) bool {
		return time.Unix(route.LatestUnix, 0).Sub(latest) > crashAftermath
	})
	return in.Now.Sub(latest) < crashLead || len(routes) > 0 && !failedSince
}

func (in *Input) recentCrashes() *finding {
	return in.crashes(func(c *statev1.Concern) bool { return isCrashing(c) && in.crashesLead(c) })
}

func (in *Input) earlierCrashes() *finding {
	return in.crashes(func(c *statev1.Concern) bool { return isCrashing(c) && !in.crashesLead(c) })
}

func (in *Input) crashes(match func(*statev1.Concern) bool) *finding {
	found := in.concerns(match)
	if len(found) == 0 {
		return nil
	}
	c := found[0]
	f := &finding{
		level: warning, variant: c.Variant, attention: true, secondary: true,
		headline: c.Variant + " has crashed " + crashCount(c), past: "instances crashed " + crashCount(c),
		evidence: []*evidence{crashEvidence(c)}, topics: []Topic{topic(warning, 0, c.Variant, "crashes")},
		now: []string{in.serving(), "Crashes alone cause no rollback"},
	}
	if !in.runs(c.Variant) {
		f.now[0] = c.Variant + " has no healthy instance"
	}
	in.offerWayBack(f, c.Predecessor)
	f.actions = append(f.actions, in.report(c.Variant))
	return f
}

// endedCrashes stays on display for as long as the old version is kept.
func (in *Input) endedCrashes() *finding {
	found := in.concerns(func(c *statev1.Concern) bool { return c.Kind == statev1.Concern_KIND_CRASHES && c.EndedUnix != 0 })
	if len(found) == 0 {
		return nil
	}
	c := found[0]
	return &finding{
		level: notice, variant: c.Variant, secondary: true, minor: true,
		headline: c.Variant + " crashed " + crashCount(c) + " until " + clock(c.EndedUnix), evidence: []*evidence{crashEvidence(c)},
		now: []string{in.serving(), "No instance has crashed repeatedly in the last hour"}, actions: []*action{in.report(c.Variant)},
	}
}

func crashCount(c *statev1.Concern) string {
	if c.Sampled {
		return "at least " + times(c.Failed)
	}
	return times(c.Failed)
}

// maxCauseWords leaves room for the evidence of routes.
const maxCauseWords = 8

// lastCrash continues a count of crashes. The cause may be empty.
func lastCrash(unix int64, cause string) string {
	text := ", last at " + clock(unix)
	if cause != "" {
		text += " (" + firstWords(cause, maxCauseWords) + ")"
	}
	return text
}

func crashEvidence(c *statev1.Concern) *evidence {
	e := &evidence{Label: "Crashes", Text: c.Variant + ": " + crashCount(c) + lastCrash(c.LatestUnix, c.Detail), OldText: c.Control + ": none"}
	if c.ControlFailed > 0 {
		e.OldText = c.Control + ": " + times(c.ControlFailed)
	}
	return e
}

// canaryCrashLeads reports whether the canary's latest crash is the likely cause of other warnings. A
// rollout that waits for a person must still say so.
func (in *Input) canaryCrashLeads() bool {
	waitsForPerson := in.Rollout.GetState() == donav1.RolloutStatus_STATE_PAUSED || in.Status.GetAlarm() != ""
	return !waitsForPerson && in.Now.Sub(units.FromMS(in.CanaryCrash.GetAtMs())) < crashLead
}

func (in *Input) recentCanaryCrash() *finding {
	if !in.canaryCrashLeads() {
		return nil
	}
	return in.canaryCrashes()
}

// earlierCanaryCrash gives way to a hold that has become a warning for another reason.
func (in *Input) earlierCanaryCrash() *finding {
	hold := in.held()
	hasOtherWarning := hold != nil && hold.level == warning
	if in.canaryCrashLeads() || hasOtherWarning {
		return nil
	}
	return in.canaryCrashes()
}

// canaryCrashes applies for as long as the crashes count towards a rollback. It has no topic, because
// that rollback is an event of its own.
func (in *Input) canaryCrashes() *finding {
	crashes := in.Rollout.GetCrashes()
	if !in.inStep() || crashes == 0 {
		return nil
	}
	e := &evidence{Label: "Crashes", Text: in.canary() + ": " + times(crashes)}
	if latest := in.CanaryCrash; latest != nil {
		e.Text += lastCrash(latest.AtMs/1000, latest.Detail)
	}
	next := "The next crash rolls it back"
	if left := verdict.PlanOf(in.Rollout.GetSpec()).CrashesToRollback(crashes); left > 1 {
		next = fmt.Sprintf("It is rolled back after %d more crashes", left)
	}
	return &finding{
		level: warning, variant: in.canary(), attention: true, secondary: true,
		headline: in.canary() + " has crashed " + times(crashes) + " during its release",
		evidence: []*evidence{e}, now: []string{in.serving(), next},
		actions: []*action{in.abort(), in.report(in.canary())},
	}
}
