package notify

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/service/flags"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
)

const (
	typeRollback = "rollout.rollback"
	typeAbort    = "rollout.abort"
	typeHold     = "rollout.hold"
	typeApproval = "rollout.approval"
	typePromote  = "rollout.promote"
	typeRaised   = "alarm.raised"
	typeResolved = "alarm.resolved"
	typeStart    = "rollout.start"
	typeStep     = "rollout.step"
	typeFlag     = "flag.change"
)

var (
	// defaultTypes go to a receiver that lists no events. Existing receivers rely on this set.
	defaultTypes  = []string{typeRollback, typeAbort, typeHold, typeApproval, typePromote, typeRaised, typeResolved}
	activityTypes = []string{typeStart, typeStep, typeFlag}
	eventTypes    = slices.Concat(defaultTypes, activityTypes)
)

// redrawn moves users between the variants without changing their shares.
const redrawn rollout.Event = "redraw"

// maxReason is in characters. Even fully escaped, a reason fits the 3,000 of a Slack section.
const maxReason = 590

// event is the body of a JSON webhook, and the data of a template.
type event struct {
	ID        string       `json:"id"`
	Type      string       `json:"type"`
	Timestamp time.Time    `json:"timestamp"`
	Cluster   string       `json:"cluster,omitempty"`
	Service   string       `json:"service,omitempty"`
	Summary   string       `json:"summary"`
	Title     string       `json:"title"`
	Reason    string       `json:"reason"`
	Actor     string       `json:"actor"`
	URL       string       `json:"url,omitempty"`
	Source    string       `json:"source,omitempty"` // of an alarm
	AlarmID   string       `json:"alarm_id,omitempty"`
	Rollout   *rolloutInfo `json:"rollout,omitempty"`
	Flag      *flagInfo    `json:"flag,omitempty"`
	Release   *releaseInfo `json:"release,omitempty"`
}

type rolloutInfo struct {
	ID      string  `json:"id"`
	Canary  string  `json:"canary"`
	Stable  string  `json:"stable"`
	Step    uint32  `json:"step"` // from 1
	Steps   int     `json:"steps"`
	Percent float64 `json:"percent"`

	NextPercent float64 `json:"next_percent"`
}

// flagInfo has no values or rules, because they can be personal data.
type flagInfo struct {
	Key         string `json:"key"`
	Action      string `json:"action"`
	Disabled    bool   `json:"disabled"`
	SwitchedOff bool   `json:"switched_off"`
	More        int    `json:"more,omitempty"` // changes in the same transaction that have no event
}

// rolloutEvent returns nil for a transition that is not announced.
func rolloutEvent(t rollout.Transition) *event {
	r, spec := t.Record, t.Record.GetSpec()
	e := &event{
		Service: spec.GetService(), Reason: r.Reason, Actor: t.Actor,
		Rollout: &rolloutInfo{
			ID: r.Id, Canary: spec.GetCanaryVariant(), Stable: spec.GetStableVariant(),
			Step: r.StepIndex + 1, Steps: t.Steps, Percent: t.Percent, NextPercent: t.NextPercent,
		},
	}
	canary, at := e.Rollout.Canary, fmt.Sprintf(" at %g%% (step %d of %d)", t.Percent, e.Rollout.Step, t.Steps)
	switch {
	case t.Event == rollout.Started:
		e.Type, e.Summary, e.Reason = typeStart, "started a rollout from "+e.Rollout.Stable+" to "+canary, ""
	case t.Event == rollout.Stepped:
		e.Type, e.Summary = typeStep, fmt.Sprintf("%s is now at %g%% (step %d of %d)", canary, t.NextPercent, e.Rollout.Step, t.Steps)
	case t.Event == redrawn:
		e.Type, e.Summary = typeStep, "users were assigned to "+canary+" and "+e.Rollout.Stable+" again"+at
	case t.Event == rollout.Rollback:
		e.Type, e.Summary = typeRollback, canary+" was rolled back to "+e.Rollout.Stable+at
	case t.Event == rollout.WasAborted:
		e.Type, e.Summary = typeAbort, "the rollout of "+canary+" was aborted"+at
	case t.Event == rollout.Held && t.Alarm != "":
		e.Type, e.Summary = typeHold, t.Alarm
	case t.Event == rollout.Held:
		e.Type, e.Summary = typeHold, canary+" is holding"+at
	case t.Event == rollout.WasPaused && r.AwaitingApproval:
		e.Type, e.Summary = typeApproval, canary+" needs approval"+at
		e.Reason = "the step passed its checks; to continue, run: dona rollout approve " + e.Service
	case t.Event == rollout.Promote:
		e.Type, e.Summary = typePromote, canary+" was promoted"
	default:
		return nil
	}
	if queueOf(e.Type) == mainQueue { // the start and the steps stay one line each
		e.Release = releaseOf(t.Summary)
	}
	e.ID, e.Summary = fmt.Sprintf("%s-%d-%s", r.Id, r.Transitions, t.Event), e.Service+": "+e.Summary
	return e
}

var pastTense = map[string]string{"create": "created", "update": "updated", "delete": "deleted", "revert": "reverted"}

func flagEvent(id, name, actor string, edit flags.Edit) *event {
	flag := &flagInfo{Key: cmp.Or(edit.After, edit.Before).GetFlag(), Action: edit.Action, Disabled: edit.After.GetDisabled(), SwitchedOff: switchesOff(edit)}
	subject, change := "flag "+flag.Key, pastTense[edit.Action]
	if segment, ok := strings.CutPrefix(flag.Key, flagrule.SegmentPrefix); ok {
		subject = "segment " + segment
	}
	if flag.SwitchedOff {
		change = "switched off"
	} else if edit.Before.GetDisabled() && edit.After != nil && !flag.Disabled {
		change = "switched on"
	}
	return &event{ID: id, Type: typeFlag, Service: name, Summary: name + ": " + subject + " was " + change, Reason: edit.Reason, Actor: actor, Flag: flag}
}

func switchesOff(edit flags.Edit) bool {
	return edit.Before != nil && !edit.Before.Disabled && edit.After.GetDisabled()
}

// clip also replaces invalid UTF-8.
func clip(text string) string {
	if utf8.RuneCountInString(text) > maxReason {
		return string([]rune(text)[:maxReason-1]) + "…"
	}
	return string([]rune(text))
}
