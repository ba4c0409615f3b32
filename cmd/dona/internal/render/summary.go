package render

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/charmbracelet/x/ansi"
	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// maxProseWidth keeps sentences readable on a wide terminal.
	maxProseWidth = 100
	// levelColumn is where the level ends on a terminal that is wide enough.
	levelColumn = 78

	summaryIndent = "  "
	columnGap     = "  "
)

var commandName = regexp.MustCompile(`dona rollout \w+ `)

// Leads reports whether the summary of a rollout, which may be nil, replaces its long texts.
func (s Style) Leads(st *donav1.RolloutStatus) bool {
	return s.Width > 0 && st.GetSummary() != nil
}

// Covers reports whether a summary that leads stands for a warning or an alarm.
func (s Style) Covers(st *donav1.RolloutStatus, text string) bool {
	return s.Leads(st) && slices.Contains(st.GetSummary().GetDetails(), text)
}

// Summary lays out the summary of a rollout, which must have one. It wraps sentences to the
// terminal's width, but never a command, so the caller must not cut its lines.
func (s Style) Summary(st *donav1.RolloutStatus) []string {
	summary := st.GetSummary()
	lines := s.Headline(st)
	paragraphs := [][]string{
		s.evidence(summary.GetEvidence()),
		slices.Concat(s.wrap(summaryIndent, summary.GetNow()), s.wrap(summaryIndent, progress(st))),
		s.actions(summary.GetActions()),
	}
	for _, paragraph := range paragraphs {
		if len(paragraph) > 0 {
			lines = slices.Concat(lines, []string{""}, paragraph)
		}
	}
	return lines
}

// TaggedSummary is Summary for a pipe or a log. Every line starts with tag, so that a script
// cannot mistake it for another line. It omits the commands that the lines in beside offer too,
// which a script may extract and run. It is empty if the rollout has no summary.
func TaggedSummary(st *donav1.RolloutStatus, tag string, beside ...string) (lines []string) {
	if st.GetSummary() == nil {
		return nil
	}
	st = proto.CloneOf(st)
	st.Summary.Actions = slices.DeleteFunc(st.Summary.Actions, func(a *donav1.ReleaseSummary_Action) bool {
		name := commandName.FindString(a.GetCommand())
		return name != "" && strings.Contains(strings.Join(beside, "\n"), name)
	})
	for _, line := range (Style{}).Summary(st) {
		if line != "" {
			lines = append(lines, tag+line)
		}
	}
	return lines
}

// Headline is the start of Summary: the service, the finding and the level.
func (s Style) Headline(st *donav1.RolloutStatus) []string {
	summary := st.GetSummary()
	lines := s.wrap("", st.GetService()+": "+summary.GetHeadline())
	last := len(lines) - 1
	used := length(lines[last])
	for i, line := range lines {
		lines[i] = s.Bold(line)
	}
	level, color := levelWord(summary.GetLevel())
	switch {
	case level == "":
	case s.Width == 0:
		lines[last] += " " + level
	case used+len(columnGap+level) > s.proseWidth():
		lines = append(lines, s.paint(color, level))
	default:
		padding := min(levelColumn, s.proseWidth()) - used - len(level)
		lines[last] += strings.Repeat(" ", max(padding, len(columnGap))) + s.paint(color, level)
	}
	return lines
}

// levelWord is empty for a level that only a newer host knows.
func levelWord(level donav1.ReleaseSummary_Level) (word, color string) {
	switch level {
	case donav1.ReleaseSummary_LEVEL_OK:
		return "[ok]", green
	case donav1.ReleaseSummary_LEVEL_NOTICE:
		return "[notice]", cyan
	case donav1.ReleaseSummary_LEVEL_WARNING:
		return "[warning]", yellow
	case donav1.ReleaseSummary_LEVEL_FAILED:
		return "[failed]", red
	}
	return "", ""
}

// progress is the stage and the time left of a rollout that runs.
func progress(st *donav1.RolloutStatus) string {
	stage := st.GetSummary().GetStage()
	if stage == "" {
		return ""
	}
	if left := timeLeft(st); left != "" {
		stage += "; " + left
	} else if least := st.GetSummary().GetMinSecondsLeft(); least > 0 {
		stage += "; at least " + roundedTime(least) + " left"
	}
	return "Stage: " + stage
}

// evidence puts the labels in a column, or above their texts if that would leave too little room.
func (s Style) evidence(all []*donav1.ReleaseSummary_Evidence) (lines []string) {
	column := 0
	for _, e := range all {
		column = max(column, length(Clean(e.GetLabel())))
	}
	stacked := s.Width > 0 && column > s.proseWidth()/3
	indent := summaryIndent
	switch {
	case stacked:
		indent += summaryIndent
	case column > 0:
		indent += strings.Repeat(" ", column) + columnGap
	}
	for _, e := range all {
		label := Clean(e.GetLabel())
		texts := slices.Concat(s.wrap(indent, e.GetText()), s.wrap(indent, e.GetOldText()))
		if stacked || len(texts) == 0 {
			texts = append(s.wrap(summaryIndent, label), texts...)
		} else {
			texts[0] = summaryIndent + label + texts[0][len(summaryIndent)+length(label):]
		}
		lines = append(lines, texts...)
	}
	return lines
}

// actions puts each command beside its label if all fit, and otherwise on a line of its own.
func (s Style) actions(all []*donav1.ReleaseSummary_Action) (lines []string) {
	column, longest := 0, 0
	for _, a := range all {
		column = max(column, length(Clean(a.GetLabel())))
		longest = max(longest, length(Clean(a.GetCommand())))
	}
	stacked := s.Width > 0 && len(summaryIndent+columnGap)+column+longest >= s.Width
	for _, a := range all {
		label, command := Clean(a.GetLabel()), s.Bold(Clean(a.GetCommand()))
		if stacked {
			lines = append(lines, s.wrap(summaryIndent, label)...)
			lines = append(lines, summaryIndent+summaryIndent+command)
		} else {
			lines = append(lines, fmt.Sprintf("%s%-*s%s%s", summaryIndent, column, label, columnGap, command))
		}
	}
	return lines
}

// proseWidth leaves the terminal's last column free, as terminal.Screen does.
func (s Style) proseWidth() int { return min(s.Width-1, maxProseWidth) }

// wrap cleans text, and breaks it between words on a terminal. A command ends its line unbroken.
func (s Style) wrap(indent, text string) (lines []string) {
	prose, command, hasCommand := strings.Cut(Clean(text), " dona ")
	words := strings.Fields(prose)
	if hasCommand {
		words = append(words, "dona "+command)
	}
	for _, word := range words {
		last := len(lines) - 1
		if last >= 0 && s.fits(lines[last]+" "+word) {
			lines[last] += " " + word
		} else {
			lines = append(lines, indent+word)
		}
	}
	return lines
}

func (s Style) fits(line string) bool { return s.Width == 0 || length(line) <= s.proseWidth() }

func length(text string) int { return ansi.StringWidth(text) }
