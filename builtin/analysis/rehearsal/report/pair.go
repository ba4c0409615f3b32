package report

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

const (
	// maxChangedLines limits the lost lines of one page, the added ones, and its details.
	maxChangedLines = 100
	// A longer line is shown from shortly before its change. Both limits are in bytes.
	maxLineLength = 240
	lineContext   = 60
	// maxSentences limits the parts of one line. The last part has the rest.
	maxSentences = 50
)

// A Pair has one page of both versions.
type Pair struct {
	Stable, Canary         []string // lines
	StableMeta, CanaryMeta Meta
	Partial                bool // a limit has cut them off, probably at different places
}

// An edit is a lost line, an added line or a detail of one page.
type edit struct {
	op     Op
	line   string
	text   string // the line, or one of its sentences
	detail Detail
	// counterparts are the lines on the other side of the hunk.
	counterparts []string
	hunk         int
	// context is the closest earlier line that is unchanged, and unique on the page.
	context string
	// isElsewhere is set if the other version has the line too, so that it may only have moved.
	isElsewhere bool
}

// edits returns a page's details, and then its changed lines in order.
func (p Pair) edits() (edits []edit) {
	hunks := diffLines(p.Stable, p.Canary)
	if last := len(hunks) - 1; p.Partial && last >= 0 && hunks[last].oldTo == len(p.Stable) {
		hunks = hunks[:last]
	}
	var inStable, inCanary map[string]int
	if len(hunks) > 0 {
		inStable, inCanary = countEach(p.Stable), countEach(p.Canary)
	}
	var changedLines []string
	context, done := "", 0
	for i, h := range hunks {
		for _, line := range slices.Backward(p.Stable[done:h.oldFrom]) {
			if inStable[line] == 1 {
				context = line
				break
			}
		}
		done = h.oldTo
		lost, added := p.Stable[h.oldFrom:h.oldTo], p.Canary[h.newFrom:h.newTo]
		for _, e := range editsOf(lost, added) {
			e.hunk, e.context, e.isElsewhere = i, context, min(inStable[e.line], inCanary[e.line]) > 0
			edits = append(edits, e)
		}
		changedLines = append(append(changedLines, lost...), added...)
	}
	var details []edit
	for _, d := range p.details(changedLines) {
		details = append(details, edit{op: Other, detail: d})
	}
	return append(details, edits...)
}

// editsOf returns the edits of one hunk. If it replaces long lines one by one, those are their changed
// sentences, because an excerpt has room for only one change.
func editsOf(lost, added []string) (edits []edit) {
	isShort := func(line string) bool { return len(line) <= maxLineLength }
	if len(lost) != len(added) || slices.ContainsFunc(slices.Concat(lost, added), isShort) {
		return slices.Concat(editsFor(Lost, "", lost, added), editsFor(Added, "", added, lost))
	}
	for i := range lost {
		before, after := sentencesOf(lost[i]), sentencesOf(added[i])
		for _, h := range diffLines(before, after) {
			from, to := before[h.oldFrom:h.oldTo], after[h.newFrom:h.newTo]
			edits = append(append(edits, editsFor(Lost, lost[i], from, to)...), editsFor(Added, added[i], to, from)...)
		}
	}
	return edits
}

// editsFor takes the sentences of a line, or whole lines if that is "".
func editsFor(op Op, line string, texts, counterparts []string) (edits []edit) {
	for _, text := range texts {
		edits = append(edits, edit{op: op, line: cmp.Or(line, text), text: text, counterparts: counterparts})
	}
	return edits
}

var sentenceEnd = regexp.MustCompile(`[.!?] |[。！？]`)

func sentencesOf(line string) (sentences []string) {
	start := 0
	for _, match := range sentenceEnd.FindAllStringIndex(line, maxSentences) {
		sentences, start = append(sentences, strings.TrimSuffix(line[start:match[1]], " ")), match[1]
	}
	if start < len(line) {
		sentences = append(sentences, line[start:])
	}
	return sentences
}

func countEach(lines []string) map[string]int {
	counts := make(map[string]int, len(lines))
	for _, line := range lines {
		counts[line]++
	}
	return counts
}

// excerpt shortens a line around the place where it departs from its closest counterpart.
func excerpt(line string, counterparts ...string) string {
	if len(line) <= maxLineLength {
		return strings.Clone(line)
	}
	start := 0
	for _, other := range counterparts {
		if other == line {
			continue
		}
		common := 0
		for common < min(len(line), len(other)) && line[common] == other[common] {
			common++
		}
		start = max(start, common-lineContext)
	}
	end := min(start+maxLineLength, len(line))
	text := strings.Clone(strings.TrimFunc(line[start:end], func(c rune) bool { return c == utf8.RuneError }))
	if start > 0 {
		text = "…" + text
	}
	if end < len(line) {
		text += "…"
	}
	return text
}
