package comparecmd

import (
	"slices"
	"strings"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/report"
)

const (
	// A line whose words have more than longWord bytes on average is not separated by spaces.
	longWord = 30
	// maxShift is by how many words the ends of two excerpts may differ.
	maxShift = 12
)

// A diffLine is start+middle+end. If it replaces a similar line, middle has the words that differ.
// Otherwise start has the whole line.
type diffLine struct {
	op                 report.Op
	start, middle, end string
}

func (l diffLine) String() string { return string(l.op) + " " + l.start + l.middle + l.end }

// diffOf returns the details of a change, and then its lines.
func diffOf(c report.Change) (lines []diffLine) {
	for _, detail := range c.Details {
		lines = append(lines, diffLine{op: report.Other, start: detail.String()})
	}
	for _, line := range c.Diff {
		lines = append(lines, diffLine{op: line.Op, start: line.Text})
	}
	for rest := lines; len(rest) > 0; {
		lost := countRun(rest, report.Lost)
		added := countRun(rest[lost:], report.Added)
		for i := range min(lost, added) {
			markWords(&rest[i], &rest[lost+i])
		}
		rest = rest[max(lost+added, 1):]
	}
	return lines
}

// countRun counts the leading lines that have one mark.
func countRun(lines []diffLine, op report.Op) (n int) {
	for n < len(lines) && lines[n].op == op {
		n++
	}
	return n
}

// markWords separates the words that two lines share at both ends, unless those are few.
func markWords(lost, added *diffLine) {
	separator := " "
	if len(lost.start) > longWord*(strings.Count(lost.start, " ")+1) {
		separator = "" // Chinese and Japanese are compared by character
	}
	before, after := strings.SplitAfter(lost.start, separator), strings.SplitAfter(added.start, separator)
	shortest := min(len(before), len(after))
	head := 0
	for head < shortest && before[head] == after[head] {
		head++
	}
	// commonTail compares backwards from two positions, and returns where the equal words begin.
	commonTail := func(x, y int) (int, int) {
		for min(x, y) > head && before[x-1] == after[y-1] {
			x, y = x-1, y-1
		}
		return x, y
	}
	x, y := commonTail(len(before), len(after))
	if strings.HasSuffix(lost.start, "…") && strings.HasSuffix(added.start, "…") {
		// Two excerpts end at different words, if the change has another length.
		for shift := -maxShift; shift <= maxShift; shift++ {
			fromX, fromY := len(before)-1-max(shift, 0), len(after)-1-max(-shift, 0)
			toX, toY := commonTail(fromX, fromY)
			if fromX-toX > 1 && toX+toY < x+y {
				x, y = toX, toY
			}
		}
	}
	if shared := head + min(len(before)-x, len(after)-y); 4*shared < shortest {
		return
	}
	split := func(l *diffLine, words []string, end int) {
		l.start, l.middle, l.end = strings.Join(words[:head], ""), strings.Join(words[head:end], ""), strings.Join(words[end:], "")
	}
	split(lost, before, x)
	split(added, after, y)
}

// abridge keeps up to limit lines of each kind, so that many lost lines do not hide the added ones.
// It also returns how many changed lines are not shown.
func (e *entry) abridge(limit int) (lines []diffLine, more int) {
	counts := map[report.Op]int{}
	var context []diffLine
	for _, line := range e.diff {
		counts[line.op]++
		switch {
		case line.op == report.Context:
			context = []diffLine{line}
		case counts[line.op] > limit:
			more++
		default:
			lines, context = slices.Concat(lines, context, []diffLine{line}), nil
		}
	}
	return lines, more + e.omitted
}

// abridgedText is the result of abridge without any style.
func (e *entry) abridgedText(limit int) (texts []string) {
	lines, more := e.abridge(limit)
	for _, line := range lines {
		texts = append(texts, line.String())
	}
	if more > 0 {
		texts = append(texts, "  "+moreLines(more))
	}
	return texts
}

func moreLines(n int) string { return "and " + report.Plural(n, "more line") }
