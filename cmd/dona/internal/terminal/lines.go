package terminal

import (
	"fmt"
	"regexp"
	"slices"
	"unicode"

	textwidth "golang.org/x/text/width"
)

var colorSequence = regexp.MustCompile(`\x1b\[[\d;]*m`)

// Rows returns how many rows a line covers on a terminal that wraps it. columns <= 0 wraps nothing.
func Rows(line string, columns int) int {
	rows, used := 1, 0
	for _, r := range colorSequence.ReplaceAllString(line, "") {
		cells := cellsOf(r)
		if columns > 0 && used+cells > columns {
			rows, used = rows+1, 0
		}
		used += cells
	}
	return rows
}

func cellsOf(r rune) int {
	switch kind := textwidth.LookupRune(r).Kind(); {
	case unicode.In(r, unicode.Mn, unicode.Me): // combining marks
		return 0
	case kind == textwidth.EastAsianWide || kind == textwidth.EastAsianFullwidth:
		return 2
	}
	return 1
}

// Cut shortens a line to n visible columns. Escape sequences take none, and one
// that was cut off is closed, so that no colour runs on. n <= 0 cuts nothing.
func Cut(line string, n int) string {
	if n <= 0 {
		return line
	}
	seen, escape, colored := 0, false, false
	for i, r := range line {
		switch {
		case r == '\x1b':
			escape, colored = true, true
		case escape:
			escape = r < '@' || r == '['
		case seen == n:
			if colored {
				return line[:i] + "\x1b[0m"
			}
			return line[:i]
		default:
			seen++
		}
	}
	return line
}

// countRows returns how many rows the lines cover.
func countRows(lines []string, columns int) (rows int) {
	for _, line := range lines {
		rows += Rows(line, columns)
	}
	return rows
}

// linesWithin returns how many of the first lines fit completely into a number of rows.
func linesWithin(lines []string, columns, rows int) int {
	for i, line := range lines {
		rows -= Rows(line, columns)
		if rows < 0 {
			return i
		}
	}
	return len(lines)
}

// firstRows returns the text in the first rows that the lines cover.
func firstRows(lines []string, columns, rows int) []string {
	whole := linesWithin(lines, columns, rows)
	first := slices.Clone(lines[:whole])
	rows -= countRows(first, columns)
	if whole == len(lines) || rows <= 0 {
		return first
	}
	for n := rows * columns; n > 0; n-- { // wide characters take two columns
		if part := Cut(lines[whole], n); Rows(part, columns) <= rows {
			return append(first, part)
		}
	}
	return first
}

// fit shortens a block to a number of rows. It drops the empty lines, and then replaces the last
// lines with their number. Only the first line is ever cut, because part of a command could be run.
func fit(lines []string, columns, rows int) []string {
	if countRows(lines, columns) <= rows {
		return lines
	}
	lines = slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return line == "" })
	if countRows(lines, columns) <= rows {
		return lines
	}
	kept := linesWithin(lines, columns, rows-1)
	if kept == 0 {
		return firstRows(lines[:1], columns, rows)
	}
	omitted := fmt.Sprintf("... %d more lines in a taller window", len(lines)-kept)
	if len(lines)-kept == 1 {
		omitted = "... 1 more line in a taller window"
	}
	return append(lines[:kept], Cut(omitted, columns-1))
}
