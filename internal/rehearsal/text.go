package rehearsal

import (
	"cmp"
	"strings"

	"github.com/dodona-project/dodona/internal/classify"
)

const (
	// minText is the shortest text, in bytes, whose shrinking to anything but nothing counts.
	minText  = 80
	maxLines = 2000
	// maxQuoted is how many lines of a page are searched for changes.
	maxQuoted = 10_000
)

// A text describes what a visitor can read on a page, without keeping it.
type text struct {
	length int
	hash   uint32
	last   uint32         // the hash of the last line
	lines  map[uint32]int // lengths by hash
}

func textOf(visible string) text {
	t := text{lines: map[uint32]int{}}
	for line := range strings.Lines(visible) {
		line = strings.Join(strings.Fields(line), " ")
		hash := classify.Hash(line)
		t.length += len(line)
		t.hash += hash
		t.last = cmp.Or(hash, t.last)
		if len(t.lines) < maxLines {
			t.lines[hash] += len(line)
		}
	}
	return t
}

// isIn reports whether another text has every line of this one.
func (t text) isIn(other text) bool {
	for hash, length := range t.lines {
		if length > 0 && other.lines[hash] == 0 {
			return false
		}
	}
	return true
}

// isMostlyIn reports whether another text still has at least half of this one.
func (t text) isMostlyIn(other text) bool {
	balance := 0
	for hash, length := range t.lines {
		if other.lines[hash] > 0 {
			balance += length
		} else {
			balance -= length
		}
	}
	return balance >= 0
}

// endsLike reports whether a text has the last line of another.
func (t text) endsLike(other text) bool {
	hasEveryCopy := t.lines[other.last] >= max(other.lines[other.last], 1)
	return hasEveryCopy || other.last != 0 && t.last == other.last
}

// without returns the lines that another text lacks.
func (t text) without(other text) text {
	rest := text{lines: map[uint32]int{}}
	for hash, length := range t.lines {
		if other.lines[hash] == 0 {
			rest.lines[hash] = length
			rest.length += length
		}
	}
	return rest
}

// linesOf returns the lines of a text that are not blank, with single spaces.
func linesOf(visible string) (lines []string) {
	for line := range strings.Lines(visible) {
		if words := strings.Fields(line); len(words) > 0 && len(lines) < maxQuoted {
			lines = append(lines, strings.Join(words, " "))
		}
	}
	return lines
}
