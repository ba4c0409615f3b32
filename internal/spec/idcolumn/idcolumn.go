// Package idcolumn reads a column of IDs as spreadsheets and editors write it. The CLI calls it
// for the file of an in_file rule, and the host for a paste into the console.
package idcolumn

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/dodona-project/dodona/internal/spec/flagrule"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/text/textfile"
)

const maxListBytes = 3_700_000 // of the IDs together, so that the list fits in a request and a snapshot

var (
	columnName  = regexp.MustCompile(`^((?i:([a-z]+[ _-]|user)?(id|uuid|e-?mail)s?)|[A-Za-z]*[a-z]I[Dd]s?)$`)
	columnTitle = regexp.MustCompile(`(?i)^([a-z][a-z-]* )+(id|uuid|e-?mail|address|name|number|key)(e?s)?$`) // an ID if it is quoted
	quotedCell  = regexp.MustCompile(`^"((?:[^"]|"")*)"$`)
	rounded     = regexp.MustCompile(`^\d([.,]\d+[Ee]|E)\+\d+$`)
)

// Source is where a column comes from, which decides what can separate two IDs on a line.
type Source int

const (
	File  Source = iota // commas, semicolons, tabs and spaces
	Text                // copied as plain text: commas, semicolons and tabs
	Cells               // copied from a table: only tabs
)

// Errors for a line with more than one ID.
var (
	ErrSeveral = errors.New("has several columns or words; write one ID per line, in double quotes if it contains a comma, a semicolon or a space")
	errColumns = errors.New("has several columns; copy only one")
)

// A Line is a line of the input, numbered from 1.
type Line struct {
	Number int
	Text   string
}

// A LineError is a line that is not one ID. Its message omits the number.
type LineError struct {
	Line
	Err error
}

func (e *LineError) Error() string { return limits.Quote(e.Text) + " " + e.Err.Error() }
func (e *LineError) Unwrap() error { return e.Err }

// A Column is the content of a file or a paste.
type Column struct {
	IDs      []string // distinct, in the order of the input
	Headings []Line   // skipped
}

// Read reads lines that end in \n. An error that is not a [LineError] continues the input's name.
func Read(text string, from Source) (c Column, err error) {
	seen, size := map[string]bool{}, 0
	for i, line := range strings.Split(text, "\n") {
		if err := textfile.Check(line); err != nil {
			return c, &LineError{Line{i + 1, line}, err}
		}
		line = from.trim(line)
		if len(c.IDs) == 0 && isHeading(line) {
			c.Headings = append(c.Headings, Line{i + 1, line})
			continue
		}
		id, err := from.parseLine(line)
		if err != nil {
			return c, &LineError{Line{i + 1, line}, err}
		}
		if id != "" && !seen[id] {
			seen[id], size, c.IDs = true, size+len(id), append(c.IDs, id)
		}
	}
	if len(c.IDs) > flagrule.MaxListValues {
		return c, fmt.Errorf("has %d distinct IDs; the limit is %d", len(c.IDs), flagrule.MaxListValues)
	}
	if size > maxListBytes {
		return c, fmt.Errorf("has IDs of %d bytes together; the limit is %d", size, maxListBytes)
	}
	return c, nil
}

func isHeading(line string) bool {
	return columnName.MatchString(strings.Trim(line, `"`)) || columnTitle.MatchString(line)
}

// trim also removes the separators that a spreadsheet writes for its empty columns.
func (from Source) trim(line string) string {
	line = textfile.Trim(line)
	if from == Cells {
		return line
	}
	return strings.TrimRightFunc(line, func(r rune) bool { return r == ',' || r == ';' || textfile.IsSpace(r) })
}

// checkSingle rejects an unquoted line that may have several IDs.
func (from Source) checkSingle(line string) error {
	switch {
	case from != File && strings.Contains(line, "\t"):
		return errColumns
	case from != Cells && strings.ContainsAny(line, ",;"), from == File && strings.ContainsFunc(line, unicode.IsSpace):
		return ErrSeveral
	}
	return nil
}

// parseLine returns the ID on a trimmed line, or "" for a blank line, a comment or
// Excel's separator hint.
func (from Source) parseLine(line string) (string, error) {
	first, _ := utf8.DecodeRuneInString(line)
	isRemark := line == "sep=" || line == "#" || strings.HasPrefix(line, "# ")
	opensList := first == '[' || first == '`' || unicode.Is(unicode.Quotation_Mark, first)
	id, several := line, from.checkSingle(line)
	switch {
	case isRemark && from != Cells:
		return "", nil
	case first == '"' && quotedCell.MatchString(line):
		id = textfile.Trim(strings.ReplaceAll(line[1:len(line)-1], `""`, `"`))
	case several != nil:
		return "", several
	case opensList || from != Cells && strings.Contains(line, `"`):
		return "", errors.New("has brackets or quotation marks; write one ID per line, bare or in double quotes")
	}
	switch {
	case strings.ContainsFunc(id, unicode.IsControl):
		return "", errors.New("is not text; save the file as UTF-8 text or CSV")
	case len(id) > limits.ValueLen:
		return "", fmt.Errorf("has %d bytes; the limit is %d", len(id), limits.ValueLen)
	case rounded.MatchString(id):
		return "", errors.New("is a number that a spreadsheet has rounded; export the column as text")
	}
	return id, nil
}
