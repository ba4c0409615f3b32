package report

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"

	"github.com/rogpeppe/go-internal/diff"
)

const (
	// diffRounds limits how often a hunk is compared again. Each round takes O(n log n) time.
	diffRounds = 4
	// maxRealigned is how many successive hunks preferReplacements considers together.
	maxRealigned = 4
)

// A hunk replaces the old lines [oldFrom, oldTo) with the new lines [newFrom, newTo).
type hunk struct{ oldFrom, oldTo, newFrom, newTo int }

func (h hunk) lost() int  { return h.oldTo - h.oldFrom }
func (h hunk) added() int { return h.newTo - h.newFrom }

// A differ compares two texts line by line.
type differ struct{ before, after []string }

func diffLines(before, after []string) []hunk {
	d := differ{before, after}
	return d.preferReplacements(d.split(d.whole(), diffRounds))
}

func (d differ) whole() hunk { return hunk{oldTo: len(d.before), newTo: len(d.after)} }

// trim removes the equal lines at both ends.
func (d differ) trim(h hunk) hunk {
	for min(h.lost(), h.added()) > 0 && d.before[h.oldFrom] == d.after[h.newFrom] {
		h.oldFrom++
		h.newFrom++
	}
	for min(h.lost(), h.added()) > 0 && d.before[h.oldTo-1] == d.after[h.newTo-1] {
		h.oldTo--
		h.newTo--
	}
	return h
}

// split returns the changed parts of a hunk. The library aligns only the lines that are unique in
// its input, so each part is compared again: a line such as "In stock" may be unique there.
func (d differ) split(h hunk, rounds int) (parts []hunk) {
	h = d.trim(h)
	switch {
	case h.lost()+h.added() == 0:
		return nil
	case h.lost()*h.added() <= 1, rounds == 0:
		return []hunk{h}
	}
	coarse := d.anchored(h)
	if slices.Equal(coarse, []hunk{h}) {
		return coarse
	}
	for _, part := range coarse {
		parts = append(parts, d.split(part, rounds-1)...)
	}
	return parts
}

// preferReplacements chooses between diffs of the same length. Two swapped prices are easier to read
// as two replaced lines than as a moved heading.
func (d differ) preferReplacements(hunks []hunk) (result []hunk) {
	for len(hunks) > 0 {
		taken, best := 1, hunks[:1]
		for n := 1; n <= min(len(hunks), maxRealigned); n++ {
			span := hunk{hunks[0].oldFrom, hunks[n-1].oldTo, hunks[0].newFrom, hunks[n-1].newTo}
			if span.lost() != span.added() {
				continue
			}
			if replaced := d.inPlace(span); countLines(replaced) <= countLines(hunks[:n]) {
				taken, best = n, replaced
				break
			}
		}
		result, hunks = append(result, best...), hunks[taken:]
	}
	return result
}

// anchored runs the library's diff, with a number in place of each line, and parses its output.
func (d differ) anchored(h hunk) (parts []hunk) {
	numbers := map[string]int{}
	encode := func(lines []string) (text []byte) {
		for _, line := range lines {
			if numbers[line] == 0 {
				numbers[line] = len(numbers) + 1
			}
			text = append(strconv.AppendInt(text, int64(numbers[line]), 10), '\n')
		}
		return text
	}
	unified := diff.Diff("", encode(d.before[h.oldFrom:h.oldTo]), "", encode(d.after[h.newFrom:h.newTo]))
	var x, y int
	for line := range bytes.Lines(unified[max(bytes.IndexByte(unified, '@'), 0):]) {
		switch line[0] {
		case '@':
			var length int
			_, _ = fmt.Sscanf(string(line), "@@ -%d,%d +%d", &x, &length, &y) // the format is fixed
			x, y = h.oldFrom+x-1, h.newFrom+y-1
		case '-':
			parts = appendHunk(parts, hunk{x, x + 1, y, y})
			x++
		case '+':
			parts = appendHunk(parts, hunk{x, x, y, y + 1})
			y++
		default:
			x, y = x+1, y+1
		}
	}
	return parts
}

// inPlace compares each line with the one at the same position. Both sides must have one length.
func (d differ) inPlace(h hunk) (parts []hunk) {
	for i := range h.lost() {
		x, y := h.oldFrom+i, h.newFrom+i
		if d.before[x] != d.after[y] {
			parts = appendHunk(parts, hunk{x, x + 1, y, y + 1})
		}
	}
	return parts
}

// appendHunk joins adjacent hunks.
func appendHunk(hunks []hunk, next hunk) []hunk {
	last := len(hunks) - 1
	if last < 0 || hunks[last].oldTo != next.oldFrom || hunks[last].newTo != next.newFrom {
		return append(hunks, next)
	}
	hunks[last].oldTo, hunks[last].newTo = next.oldTo, next.newTo
	return hunks
}

func countLines(hunks []hunk) (n int) {
	for _, h := range hunks {
		n += h.lost() + h.added()
	}
	return n
}
