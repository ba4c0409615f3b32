package envflags

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

// The ways in which systemd reads a file differently from a shell or Compose.
const (
	hasExport      = "ignored by systemd; remove the word export"
	hasMark        = "ignored by systemd; save the file without a byte order mark"
	notAssignment  = "ignored by systemd; write NAME=VALUE with only letters, digits and _ in NAME, and put quotes around a value of several lines"
	keepsComment   = "systemd makes the comment part of the value; move it to its own line, or put quotes around the value"
	joinsText      = "systemd joins the text after the closing quote to the value; put one pair of quotes around the whole value"
	openQuote      = "a quote is not closed, so systemd makes the rest of the file part of the value"
	dropsBackslash = "systemd removes the backslash; put single quotes around the value"
	keepsEscape    = `systemd does not convert \n, \r or \t; type that character, or use single quotes to keep the backslash`
	keepsQuotes    = "systemd keeps the typographic quotes; use plain ones"
	notExpanded    = "systemd does not expand ${NAME}; write the value, or use single quotes to keep that text"
	keepsReturn    = "systemd keeps the carriage returns in a value of several lines; save the file with Unix line endings"
	hidesNextLine  = "the comment ends with a backslash, so systemd before version 254 also ignores the next line"
)

// maxListed limits the line numbers in one warning.
const maxListed = 10

// CheckFile returns warnings about the lines of an EnvironmentFile that systemd ignores or may
// misread, and an error if systemd would start no unit with it. Neither quotes anything from the file.
func CheckFile(name, text string) (warnings []string, err error) {
	if strings.ContainsRune(text, 0) {
		return nil, fmt.Errorf("%s: systemd cannot read a file with NUL bytes; save it as UTF-8, and not as UTF-16", name)
	}
	var causes []string
	lines := map[string][]string{}
	number, counted := 1, 0
	for _, s := range statements(text) {
		number += countLines(text[counted:s.Start])
		counted = s.Start
		if s.assigns && !utf8.ValidString(s.name+s.Value) {
			return nil, fmt.Errorf("%s, line %d: systemd cannot read text that is not UTF-8; save the file as UTF-8", name, number)
		}
		cause := s.problem()
		if cause == "" {
			continue
		}
		if lines[cause] == nil {
			causes = append(causes, cause)
		}
		lines[cause] = append(lines[cause], fmt.Sprint(number))
	}
	for _, cause := range causes {
		warnings = append(warnings, fmt.Sprintf("%s, %s: %s", name, listLines(lines[cause]), cause))
	}
	return warnings, nil
}

func countLines(text string) int {
	return strings.Count(text, "\n") + strings.Count(text, "\r") - strings.Count(text, "\r\n")
}

func listLines(numbers []string) string {
	switch {
	case len(numbers) == 1:
		return "line " + numbers[0]
	case len(numbers) > maxListed:
		return fmt.Sprintf("lines %s and %d more", strings.Join(numbers[:maxListed], ", "), len(numbers)-maxListed)
	}
	return "lines " + strings.Join(numbers, ", ")
}

func (s statement) problem() string {
	unmarked, isMarked := strings.CutPrefix(s.name, "\ufeff")
	words := strings.Fields(s.name)
	switch {
	case s.isValid() && s.misread == notExpanded && strings.HasSuffix(s.name, "COMMAND"): // its shell may expand it
		return ""
	case s.isValid() && s.misread == "" && strings.Contains(s.Value, "\r"):
		return keepsReturn
	case s.isValid():
		return s.misread
	case s.isComment && strings.HasSuffix(s.name, `\`):
		return hidesNextLine
	case s.isComment, isMarked && (unmarked == "" || isComment(unmarked)):
		return ""
	case isMarked:
		return hasMark
	case s.assigns && len(words) == 2 && words[0] == "export":
		return hasExport
	}
	return notAssignment
}

// Values returns every text in a file that may be a secret, by the name of its variable. That
// includes overridden and misread values, and under the name "" the lines that systemd ignores.
func Values(text string) map[string][]string {
	values := map[string][]string{}
	for _, s := range statements(text) {
		name := s.name
		switch {
		case s.isComment:
			continue
		case !s.isValid():
			name = ""
		}
		written := text[s.Start:s.End]
		values[name] = append(values[name], s.Value)
		if name == "" {
			values[name] = append(values[name], written)
		}
		if intended, err := ParseDotenv(written); err == nil {
			for _, value := range intended {
				values[name] = append(values[name], value)
			}
		}
	}
	return values
}
