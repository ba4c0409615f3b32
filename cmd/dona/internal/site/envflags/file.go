package envflags

import (
	"regexp"
	"strings"
)

const blank = " \t"

var variableName = regexp.MustCompile(`^[A-Za-z_]\w*$`)

// An Assignment sets one variable in a systemd EnvironmentFile.
type Assignment struct {
	Value      string
	Start, End int // byte offsets of its lines
}

// ParseFile returns the last assignment of each variable, which is the one that applies.
func ParseFile(text string) map[string]Assignment {
	variables := map[string]Assignment{}
	for _, s := range statements(text) {
		if s.isValid() {
			variables[s.name] = s.Assignment
		}
	}
	return variables
}

// Line returns an assignment from which systemd reads exactly that value.
func Line(name, value string) string {
	return name + `="` + strings.NewReplacer(`\`, `\\`, `"`, `\"`, `$`, `\$`, "`", "\\`").Replace(value) + "\"\n"
}

// Without removes every assignment of a variable from a file.
func Without(text, name string) string {
	for {
		a, found := ParseFile(text)[name]
		if !found {
			return text
		}
		text = text[:a.Start] + text[a.End:]
	}
}

// A statement is a line that is not blank, with the further lines of its value.
type statement struct {
	Assignment
	name      string // the text before =, or the whole line
	assigns   bool
	isComment bool
	misread   string // how systemd's reading may differ from the author's, or ""
}

func (s statement) isValid() bool { return s.assigns && variableName.MatchString(s.name) }

// statements splits a file by the rules of EnvironmentFile in systemd.exec(5).
func statements(text string) (all []statement) {
	for rest := text; rest != ""; {
		s := statement{Assignment: Assignment{Start: len(text) - len(rest)}}
		line := rest[:lineEnd(rest)]
		s.name, _, s.assigns = strings.Cut(line, "=")
		s.isComment = isComment(line)
		if s.isComment || !s.assigns {
			s.name, s.assigns = line, false
			rest = rest[len(line):]
		} else {
			rest = s.readValue(rest[len(s.name)+1:])
		}
		rest = strings.TrimPrefix(strings.TrimPrefix(rest, "\r"), "\n")
		s.name = strings.Trim(s.name, blank)
		s.End = len(text) - len(rest)
		if s.name != "" || s.assigns {
			all = append(all, s)
		}
	}
	return all
}

func isComment(line string) bool {
	line = strings.TrimLeft(line, blank)
	return strings.HasPrefix(line, "#") || strings.HasPrefix(line, ";")
}

func lineEnd(text string) int {
	if i := strings.IndexAny(text, "\r\n"); i >= 0 {
		return i
	}
	return len(text)
}

// readValue joins any number of quoted parts and one without quotes. It returns the text from the
// line ending on.
func (s *statement) readValue(text string) (rest string) {
	for parts := 0; ; parts++ {
		trimmed := strings.TrimLeft(text, blank)
		if lineEnd(trimmed) == 0 {
			return trimmed
		}
		switch {
		case trimmed[0] == '#' && trimmed != text:
			s.suspect(keepsComment)
		case parts > 0:
			s.suspect(joinsText)
		}
		switch trimmed[0] {
		case '\'':
			part, after, closed := strings.Cut(trimmed[1:], "'")
			if !closed {
				s.suspect(openQuote)
			}
			s.Value += part
			text = after
		case '"':
			text = s.readQuoted(trimmed[1:])
		default:
			return s.readPlain(trimmed)
		}
	}
}

func (s *statement) readQuoted(text string) (rest string) {
	var value strings.Builder
	defer func() { s.Value += value.String() }()
	for i := 0; i < len(text); i++ {
		switch {
		case text[i] == '"':
			return text[i+1:]
		case text[i] == '\\' && i+1 < len(text):
			i++
			value.WriteString(s.quotedEscape(text[i]))
			continue
		case strings.HasPrefix(text[i:], "${"):
			s.suspect(notExpanded)
		}
		value.WriteByte(text[i])
	}
	s.suspect(openQuote)
	return ""
}

func (s *statement) quotedEscape(c byte) string {
	switch c {
	case '"', '\\', '`', '$':
		return string(c)
	case '\n':
		return ""
	case 'n', 'r', 't':
		s.suspect(keepsEscape)
	}
	return string([]byte{'\\', c})
}

func (s *statement) readPlain(text string) (rest string) {
	if strings.HasPrefix(text, "“") || strings.HasPrefix(text, "‘") {
		s.suspect(keepsQuotes)
	}
	var value []byte
	kept := 0 // the length without trailing white space
	for lineEnd(text[:min(1, len(text))]) > 0 {
		c := text[0]
		switch {
		case c == '\\':
			escaped := text[1:min(2, len(text))]
			if escaped != "\n" && !strings.ContainsAny(escaped, " \t\\\"'$#`") {
				s.suspect(dropsBackslash)
			}
			value = append(value, strings.Trim(escaped, "\r\n")...)
			kept = len(value)
			text = text[1+len(escaped):]
			continue
		case c == '#' && kept < len(value):
			s.suspect(keepsComment)
		case strings.HasPrefix(text, "${"):
			s.suspect(notExpanded)
		}
		value = append(value, c)
		if c != ' ' && c != '\t' {
			kept = len(value)
		}
		text = text[1:]
	}
	s.Value += string(value[:kept])
	return text
}

// suspect keeps the first cause, from which the others often follow.
func (s *statement) suspect(cause string) {
	if s.misread == "" {
		s.misread = cause
	}
}
