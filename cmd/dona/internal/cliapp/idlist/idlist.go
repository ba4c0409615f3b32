// Package idlist reads the files that rules name with in_file, so that the host receives
// values and never a path. The flag, segment, apply and diff commands call it.
package idlist

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/text/textfile"
)

const (
	maxFileBytes = 32 << 20
	maxListBytes = 3_700_000 // of the IDs together, so that the list fits in a request and a snapshot
)

var (
	columnName  = regexp.MustCompile(`^((?i:([a-z]+[ _-]|user)?(id|uuid|e-?mail)s?)|[A-Za-z]*[a-z]I[Dd]s?)$`)
	columnTitle = regexp.MustCompile(`(?i)^([a-z][a-z-]* )+(id|uuid|e-?mail|address|name|number|key)(e?s)?$`) // an ID if it is quoted
	quotedCell  = regexp.MustCompile(`^"((?:[^"]|"")*)"$`)
	rounded     = regexp.MustCompile(`^\d[.,]\d+[Ee]\+\d+$`)
)

// Parse reads the files of a rule from the command line, and then parses the rule. The
// path - is standard input. suspicion describes a value that is probably a mistake without quotes.
func Parse[T any](a *cliapp.App, rule string, parse func(string) (T, error)) (parsed T, suspicion string, err error) {
	if rule, err = flagrule.ResolveFiles(rule, func(path string) ([]string, error) { return read(a, path) }); err != nil {
		return parsed, "", err
	}
	parsed, err = parse(rule)
	conditions, _ := flagrule.ParseConditions(rule) // those before any arrow
	return parsed, flagrule.RuleWarning(rule, conditions), err
}

// read returns a file's distinct IDs, sorted, so that reordering the file changes nothing.
func read(a *cliapp.App, path string) (ids []string, err error) {
	text, err := a.ReadUnchecked(path, maxFileBytes)
	if err != nil {
		return nil, err
	}
	for i, line := range strings.Split(string(text), "\n") {
		if err := textfile.Check(line); err != nil {
			return nil, fmt.Errorf("%s:%d: %s %w", path, i+1, limits.Quote(line), err)
		}
		// A spreadsheet writes separators for its empty columns.
		line = strings.TrimRightFunc(textfile.Trim(line), func(r rune) bool { return r == ',' || r == ';' || textfile.IsSpace(r) })
		if len(ids) == 0 && (columnName.MatchString(strings.Trim(line, `"`)) || columnTitle.MatchString(line)) {
			a.Warnf("%s:%d: skipped the column name %s", path, i+1, line)
		} else if id, err := parseLine(line); err != nil {
			return nil, fmt.Errorf("%s:%d: %s %w", path, i+1, limits.Quote(line), err)
		} else if id != "" {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	switch size := len(strings.Join(ids, "")); {
	case len(ids) == 0:
		return nil, fmt.Errorf("%s has no IDs; to match nothing, remove the rule", path)
	case len(ids) > flagrule.MaxListValues:
		return nil, fmt.Errorf("%s has %d distinct IDs; the limit is %d", path, len(ids), flagrule.MaxListValues)
	case size > maxListBytes:
		return nil, fmt.Errorf("the IDs in %s have %d bytes; the limit is %d", path, size, maxListBytes)
	}
	return ids, nil
}

func columnAdvice(line string) string {
	const format = "to use one column, pipe cut %s-f 1 FILE to a command with in_file -"
	if strings.Contains(line, "\t") {
		return fmt.Sprintf(format, "")
	}
	if i := strings.IndexAny(line, ",;"); i >= 0 {
		return fmt.Sprintf(format, "-d '"+line[i:i+1]+"' ")
	}
	return "if it is a heading, delete it"
}

// parseLine returns the ID on a trimmed line, or "" for a blank line, a comment or
// Excel's separator hint.
func parseLine(line string) (string, error) {
	first, _ := utf8.DecodeRuneInString(line)
	id := line
	switch {
	case line == "sep=" || line == "#" || strings.HasPrefix(line, "# "):
		return "", nil
	case first == '"' && quotedCell.MatchString(line):
		id = textfile.Trim(strings.ReplaceAll(line[1:len(line)-1], `""`, `"`))
	case strings.ContainsAny(line, ",;") || strings.ContainsFunc(line, unicode.IsSpace):
		return "", errors.New("has several columns or words; write one ID per line, in double quotes if it contains a comma, a semicolon or a space; " + columnAdvice(line))
	case strings.Contains(line, `"`) || first == '[' || first == '`' || unicode.Is(unicode.Quotation_Mark, first):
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
