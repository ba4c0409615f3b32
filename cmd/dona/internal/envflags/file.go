package envflags

import (
	"regexp"
	"strings"
)

// valuePattern matches a value in double quotes, in single quotes or without any, to the end of its line.
const valuePattern = `(?:"((?:[^"\\]|\\(?s:.))*)"[ \t\r]*|'([^']*)'[ \t\r]*|((?:[^\n\\]|\\(?s:.))*))(?:\n|\z)`

var (
	assignment      = regexp.MustCompile(`(?m)^[ \t]*(\w+)[ \t]*=[ \t]*` + valuePattern)
	quotedEscapes   = strings.NewReplacer("\\\n", "", `\\`, `\`, `\"`, `"`, `\$`, `$`, "\\`", "`")
	unquotedEscapes = regexp.MustCompile(`\\(?:\n|(.))`)
)

// An Assignment sets one variable in a systemd EnvironmentFile.
type Assignment struct {
	Value      string
	Start, End int // byte offsets of its lines
}

// ParseFile returns the last assignment of each variable, which is the one that applies.
func ParseFile(text string) map[string]Assignment {
	variables := map[string]Assignment{}
	for _, at := range assignment.FindAllStringSubmatchIndex(text, -1) {
		a := Assignment{Start: at[0], End: at[1]}
		switch {
		case at[4] >= 0:
			a.Value = quotedEscapes.Replace(text[at[4]:at[5]])
		case at[6] >= 0:
			a.Value = text[at[6]:at[7]]
		default:
			a.Value = unquotedEscapes.ReplaceAllString(strings.TrimRight(text[at[8]:at[9]], " \t\r"), "$1")
		}
		variables[text[at[2]:at[3]]] = a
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
