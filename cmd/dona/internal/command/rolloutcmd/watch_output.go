package rolloutcmd

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/sharedenv"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// An update is one status of a watch, in each form in which it can be printed.
type update struct {
	message    proto.Message         // for --json
	view       render.Rollout        // for a terminal; it has no status without a current rollout
	summarized *donav1.RolloutStatus // the rollout whose summary applies, or nil
	line, mark string                // for a pipe, unless the mark repeats an earlier one
	starting   string                // during a normal start, it replaces the other texts
}

func (w *watcher) show(u update) error {
	st := u.view.Status
	if st != nil {
		st.Warnings = append(st.Warnings, sharedenv.LostSettings(st)...)
	}
	if !w.SummaryReplacesStderr(st) { // otherwise the block has the warnings
		warnAboutRollout(w.App, &w.warned, st)
	}
	w.start.withheld = nil
	if w.JSON {
		return w.PrintProto(u.message)
	}
	if u.summarized.GetSummary() != nil && w.adaptSummary != nil {
		w.adaptSummary(u.summarized)
	}
	if u.starting == "" || w.start.overdue {
		return w.showText(u)
	}
	first := w.start.withhold(func() error { return w.showText(u) })
	if first || w.Screen.Live() {
		return w.printEvent(u.starting)
	}
	return nil
}

func (w *watcher) showText(u update) error {
	if render.Ended(u.summarized.GetState()) {
		defer w.Screen.Keep() // no block replaces the result, so it can be taller than the terminal
	}
	switch style := w.Style(); {
	case !w.Screen.Live():
		return w.logUpdate(u)
	case style.Leads(u.summarized):
		u.view.Status = u.summarized
		return w.DrawWithLead(style.Release(u.view), nil)
	case u.view.Status == nil:
		return w.DrawWithLead([]string{u.line}, nil)
	}
	if err := w.keepLongLine(u.view.Status, u.line, u.mark); err != nil {
		return err
	}
	return w.Draw(w.Style().Block(u.view))
}

// keepLongLine prints an event in full above the block, whose lines a terminal cuts to its width. It
// omits ordinary progress, and a rollback, which the error explains.
func (w *watcher) keepLongLine(st *donav1.RolloutStatus, line, mark string) error {
	omitted := st.GetState() == donav1.RolloutStatus_STATE_PROGRESSING || st.GetState() == donav1.RolloutStatus_STATE_ROLLED_BACK
	isCut := len(line) >= w.Screen.Width()
	if omitted || !isCut || !w.printed.Add(mark) {
		return nil
	}
	err := w.Draw(nil)
	w.Note(line)
	return err
}

// logUpdate prints the lines of a pipe. Scripts read the first and the last line of stdout, so a
// summary goes there only between two other lines.
func (w *watcher) logUpdate(u update) error {
	if result := render.RehearsalLine(u.view.Status); result != "" && w.rehearsed != u.view.Status.GetId() {
		w.rehearsed = u.view.Status.GetId()
		if err := w.printEvent(result); err != nil {
			return err
		}
	}
	if !w.printed.Add(u.mark) {
		return nil
	}
	if w.hasLine {
		if err := w.PrintLines(w.newSummary(u, timestamp()+" summary: ")...); err != nil {
			return err
		}
		return w.printEvent(u.line)
	}
	err := w.printEvent(u.line)
	if endedWithoutPromotion(u.summarized) { // no other line follows, and stderr gets an error anyway
		for _, line := range w.newSummary(u, "dona: summary: ") {
			fmt.Fprintln(w.Stderr, line)
		}
	}
	return err
}

func endedWithoutPromotion(st *donav1.RolloutStatus) bool {
	return render.Ended(st.GetState()) && st.GetState() != donav1.RolloutStatus_STATE_PROMOTED
}

// newSummary returns the summary of an update, unless the log has it or does not need it.
func (w *watcher) newSummary(u update, tag string) []string {
	mark := render.SummaryMark(u.summarized)
	if mark == "" || w.summarized[mark] {
		return nil
	}
	if w.summarized == nil {
		w.summarized = map[string]bool{}
	}
	w.summarized[mark] = true
	return render.TaggedSummary(u.summarized, tag, u.line)
}

func (w *watcher) printEvent(line string) error {
	if w.Screen.Live() {
		return w.Draw([]string{line})
	}
	w.hasLine = true
	return w.PrintLines(timestamp() + " " + line)
}

func timestamp() string { return time.Now().Format(time.TimeOnly) }
