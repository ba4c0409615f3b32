package terminal

import (
	"fmt"
	"slices"
	"strings"

	"github.com/charmbracelet/x/ansi"
)

// Rows returns how many rows a line covers on a terminal that wraps it. columns <= 0 wraps nothing.
func Rows(line string, columns int) int {
	return 1 + strings.Count(ansi.Hardwrap(line, columns, true), "\n")
}

// Cut shortens a line to n columns. It keeps all escape sequences, so that a color still ends.
// n <= 0 cuts nothing.
func Cut(line string, n int) string {
	if n <= 0 {
		return line
	}
	return ansi.Truncate(line, n, "")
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
	for n := rows * columns; n > 0; n-- { // a wide character may leave the last column empty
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
