package comparecmd

import (
	"fmt"
	"strings"

	"github.com/charmbracelet/x/ansi"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/report"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
)

// The limits of the output on a terminal. The reports and --json have the rest.
const (
	terminalEntries = 10 // of each label
	terminalItems   = 5  // of a list, or of an entry's facts
	terminalLines   = 3  // of each mark in a diff
	// After screenLines, the headline is repeated, because the first one may have scrolled away.
	screenLines = 20
	labelWidth  = 10
	// leadIn is how many characters remain before the changed words of a line that must be cut.
	leadIn = 24
)

// A screen collects the lines for a terminal.
type screen struct {
	render.Style
	width int
	lines []string
}

func terminalText(o *overview, style render.Style, width int) []string {
	s := &screen{Style: style, width: width}
	headline := func(row string) string { return s.paint(o.tone, s.Bold(row)) }
	s.paragraph("", o.headline+".", headline)
	s.lines = append(s.lines, "")
	s.entries(o.entries)
	for _, l := range o.lists {
		for i, item := range shorten(l.items, terminalItems) {
			s.rows(neutral, firstOnly(i, l.label), item, unstyled)
		}
	}
	if s.lines[len(s.lines)-1] != "" {
		s.lines = append(s.lines, "")
	}
	s.paragraph("", o.coverage, unstyled)
	for _, gap := range o.skipped {
		s.paragraph("  ", "Skipped "+gap.String(), s.Dim)
	}
	if len(o.accept) > 0 {
		s.paragraph("", o.acceptAdvice, unstyled)
	}
	for _, option := range o.accept {
		s.lines = append(s.lines, "  "+render.Clean(option))
	}
	if len(s.lines) > screenLines {
		s.lines = append(s.lines, "")
		s.paragraph("", o.headline+".", headline)
	}
	return s.lines
}

func firstOnly(i int, label string) string {
	if i > 0 {
		return ""
	}
	return label
}

func (s *screen) paint(t tone, text string) string {
	switch t {
	case bad:
		return s.Bad(text)
	case warn:
		return s.Warn(text)
	case good:
		return s.Good(text)
	}
	return text
}

// row adds a text that is already clean.
func (s *screen) row(t tone, label, text string) {
	s.lines = append(s.lines, s.paint(t, label)+strings.Repeat(" ", labelWidth-len(label))+text)
}

// rows adds any text, and wraps it below its first word.
func (s *screen) rows(t tone, label, text string, style func(string) string) {
	for i, row := range wrap(render.Clean(text), s.width-labelWidth) {
		s.row(t, firstOnly(i, label), style(row))
	}
}

func (s *screen) paragraph(indent, text string, style func(string) string) {
	for _, row := range wrap(render.Clean(text), s.width-len(indent)) {
		s.lines = append(s.lines, indent+style(row))
	}
}

func unstyled(text string) string { return text }

// wrap breaks a text at spaces. It keeps a longer word whole, so that a URL can be copied.
func wrap(text string, width int) (rows []string) {
	for word := range strings.SplitSeq(text, " ") {
		last := len(rows) - 1
		if last >= 0 && ansi.StringWidth(rows[last]+word) < width {
			rows[last] += " " + word
		} else {
			rows = append(rows, word)
		}
	}
	return rows
}

func (s *screen) entries(entries []*entry) {
	shown := 0
	for i, e := range entries {
		label := e.category.label()
		shown++
		if shown <= terminalEntries {
			s.entry(e)
		}
		if i+1 < len(entries) && entries[i+1].category.label() == label {
			continue
		}
		if shown > terminalEntries {
			s.row(e.category.tone(), label, fmt.Sprintf("and %d more; --report shows them", shown-terminalEntries))
		}
		shown = 0
	}
}

func (s *screen) entry(e *entry) {
	s.rows(e.category.tone(), e.category.label(), e.title, s.Bold)
	for _, text := range shorten(e.sentences(), terminalItems) {
		s.rows(neutral, "", text, unstyled)
	}
	lines, more := e.abridge(terminalLines)
	for _, line := range lines {
		if line.op == report.Other {
			s.rows(neutral, "", line.String(), unstyled)
		} else {
			s.row(neutral, "", s.diffLine(line))
		}
	}
	if more > 0 {
		s.row(neutral, "", s.Dim("  "+moreLines(more)))
	}
}

// diffLine fits a line of text into one row, and keeps its changed words in view.
func (s *screen) diffLine(l diffLine) string {
	room := max(s.width-labelWidth-len("- "), 2*leadIn)
	start, middle, end := []rune(render.Clean(l.start)), []rune(render.Clean(l.middle)), []rune(render.Clean(l.end))
	isMarked := len(middle)+len(end) > 0
	if isMarked && len(start) > leadIn && len(start)+len(middle)+len(end) > room {
		start = append([]rune("…"), start[len(start)-leadIn:]...)
	}
	take := func(text []rune) string {
		switch {
		case room < 0:
			return ""
		case len(text) > room:
			text, room = append(text[:max(room-1, 0)], '…'), -1
		default:
			room -= len(text)
		}
		return string(text)
	}
	paint := map[report.Op]func(string) string{report.Lost: s.Bad, report.Added: s.Good, report.Context: s.Dim}[l.op]
	return paint(string(l.op)+" "+take(start)) + paint(s.Bold(take(middle))) + paint(take(end))
}
