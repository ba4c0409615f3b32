package summary

import (
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/releasetests"
	"github.com/dodona-project/dodona/internal/text/line"
	"github.com/dodona-project/dodona/internal/text/shellword"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const maxActions = 2

func (in *Input) command(verb string, args ...string) string {
	words := []string{"dona", "rollout", verb, shellword.Quote(in.Status.GetService())}
	for _, arg := range args {
		words = append(words, shellword.Quote(arg))
	}
	return strings.Join(words, " ")
}

// pinned returns a command that acts on whichever rollout is the newest. A message stays in a chat or on
// a screen after the next release has begun, so the command names its own.
func (in *Input) pinned(verb string, args ...string) string {
	if id := in.Rollout.GetId(); id != "" {
		args = append(args, "--rollout", id)
	}
	return in.command(verb, args...)
}

// offerWayBack adds the action that replaces f's variant with a predecessor, or else says why there is none.
func (in *Input) offerWayBack(f *finding, predecessor string) {
	back := &action{Variant: predecessor, Command: in.pinned("rollback", "--to", predecessor)}
	switch {
	case in.Outdated:
		return
	case predecessor == "":
		f.now = append(f.now, "After a migration, only a fix helps")
		return
	case !in.runs(predecessor):
		f.stopped = predecessor
		back.Kind, back.Label = donav1.ReleaseSummary_Action_KIND_GO_BACK_AND_START, "Go back, then start "+predecessor+" to replace "+f.variant
	default:
		back.Kind, back.Label = donav1.ReleaseSummary_Action_KIND_GO_BACK, "Go back to "+predecessor+" from "+f.variant
	}
	if in.live() && f.variant != in.canary() {
		back.Label += ", and cancel " + in.canary()
	}
	f.actions = append(f.actions, back)
}

// accept returns nil without differences, or if the command could not be shown as it is.
func (in *Input) accept(label, variant string, differences ...string) *action {
	args := []string{"--variant", variant}
	isEveryRegression := releasetests.OnlyTests(in.Status) && slices.Equal(differences, in.Status.Differences)
	if classify.TooManyToList(differences) || isEveryRegression {
		return &action{Kind: donav1.ReleaseSummary_Action_KIND_ACCEPT, Label: label, Variant: variant, Command: in.command("accept", args...)}
	}
	for _, name := range differences {
		args = append(args, "--difference", name)
	}
	command := in.command("accept", args...)
	if len(differences) == 0 || !line.Is(command) {
		return nil
	}
	return &action{Kind: donav1.ReleaseSummary_Action_KIND_ACCEPT, Label: label, Variant: variant, Differences: differences, Command: command}
}

func (in *Input) report(variant string) *action {
	return &action{Kind: donav1.ReleaseSummary_Action_KIND_REPORT, Label: "Details", Variant: variant, Command: in.command("report", "--variant", variant)}
}

func (in *Input) tryAgain(variant string) *action {
	return &action{Kind: donav1.ReleaseSummary_Action_KIND_TRY_AGAIN, Label: "Allow " + variant + " again", Variant: variant, Command: in.command("lift", variant)}
}

// control returns an action on the running rollout.
func (in *Input) control(kind donav1.ReleaseSummary_Action_Kind, label, verb string) *action {
	return &action{Kind: kind, Label: label, Variant: in.canary(), Command: in.pinned(verb)}
}

func (in *Input) abort() *action {
	return in.control(donav1.ReleaseSummary_Action_KIND_ABORT, "Cancel the release of "+in.canary(), "abort")
}
