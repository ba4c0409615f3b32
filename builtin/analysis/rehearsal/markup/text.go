package markup

import (
	"strings"
	"unicode/utf8"
)

const (
	// MinText is the shortest text, in bytes, whose shrinking to anything but nothing counts.
	MinText   = 80
	maxHashed = 2000
)

// A Text describes what a visitor can read on a page, without keeping it.
type Text struct {
	Length int
	Hash   uint32
	last   uint32         // the hash of the last line
	Lines  map[uint32]int // lengths by hash
}

// singleSpaced trims a line, and collapses its white space. Most lines need no copy for that.
func singleSpaced(line string) string {
	line = strings.TrimSpace(line)
	isPrintableASCII := true
	for i := 0; i < len(line) && isPrintableASCII; i++ {
		isPrintableASCII = line[i]-' ' < utf8.RuneSelf-' '
	}
	if isPrintableASCII && !strings.Contains(line, "  ") {
		return line
	}
	return strings.Join(strings.Fields(line), " ")
}

// TextOf describes the text that a browser has shown.
func TextOf(visible string) Text {
	t := Text{Lines: map[uint32]int{}}
	t.addLines(visible)
	return t
}

func (t *Text) addLines(text string) {
	for line := range strings.Lines(text) {
		if line = singleSpaced(line); line == "" {
			continue
		}
		t.last = hashOf(line)
		t.Length += len(line)
		t.Hash += t.last
		if len(t.Lines) < maxHashed {
			t.Lines[t.last] += len(line)
		}
	}
}

// IsIn reports whether another text has every line of this one.
func (t Text) IsIn(other Text) bool {
	for hash, length := range t.Lines {
		if length > 0 && other.Lines[hash] == 0 {
			return false
		}
	}
	return true
}

// IsMostlyIn reports whether another text still has at least half of this one.
func (t Text) IsMostlyIn(other Text) bool {
	balance := 0
	for hash, length := range t.Lines {
		if other.Lines[hash] > 0 {
			balance += length
		} else {
			balance -= length
		}
	}
	return balance >= 0
}

// EndsLike reports whether a text has the last line of another.
func (t Text) EndsLike(other Text) bool {
	hasEveryCopy := t.Lines[other.last] >= max(other.Lines[other.last], 1)
	return hasEveryCopy || other.last != 0 && t.last == other.last
}

// Without returns the lines that another text lacks.
func (t Text) Without(other Text) Text {
	rest := Text{Lines: map[uint32]int{}}
	for hash, length := range t.Lines {
		if other.Lines[hash] == 0 {
			rest.Lines[hash] = length
			rest.Length += length
		}
	}
	return rest
}

// LinesOf returns the lines of a text that are not blank, with single spaces.
func LinesOf(visible string) (lines []string) {
	for line := range strings.Lines(visible) {
		if line = singleSpaced(line); line != "" && len(lines) < MaxLines {
			lines = append(lines, line)
		}
	}
	return lines
}
