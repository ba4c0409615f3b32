package command

import (
	"bytes"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
)

// maxSearched is how much of a program is searched for the names of variables.
const maxSearched = 64 << 20

var (
	hashComment  = regexp.MustCompile(`(?m)^[ \t]*#.*`)
	slashComment = regexp.MustCompile(`(?m)^[ \t]*//.*`)
	// withDefault matches the start of ${NAME:-DEFAULT} and ${NAME:=DEFAULT}, unless DEFAULT is empty.
	withDefault = regexp.MustCompile(`(?:(\w+)="?)?\$\{(DONA_CHECK_\w+):([-=])(["' ]*[^"' }])`)
)

// A Source is the text in which a command can name variables and placeholders.
type Source struct{ program, args []byte }

// Source verifies the program, and returns its content and its arguments.
func (c Command) Source() (Source, error) {
	private, err := os.MkdirTemp("", "exec")
	if err != nil {
		return Source{}, err
	}
	defer func() { _ = os.RemoveAll(private) }()
	program, _, err := c.dir.OpenCommand(c.Command, private)
	if err != nil {
		return Source{}, err
	}
	defer func() { _ = program.Close() }()
	content, err := io.ReadAll(io.NewSectionReader(program, 0, maxSearched))
	return Source{program: content, args: []byte(strings.Join(c.Args, "\n"))}, err
}

// Names reports whether the source has a variable, or its arguments a placeholder, that starts
// with one of the prefixes.
func (s Source) Names(prefixes ...string) bool {
	args := strings.ReplaceAll(string(s.args), " ", "")
	return slices.ContainsFunc(prefixes, func(prefix string) bool {
		variable := "DONA_CHECK_" + strings.ToUpper(prefix)
		return strings.Contains(args, "{{"+prefix) || strings.Contains(args, variable) || bytes.Contains(s.program, []byte(variable))
	})
}

// Uses is Names without the comment lines of a script.
func (s Source) Uses(prefixes ...string) bool { return s.withoutComments().Names(prefixes...) }

// Requires is Uses without the variables for which a shell script has a default.
func (s Source) Requires(prefixes ...string) bool {
	s = s.withoutComments()
	if s.isScript() {
		s.program = withoutDefaults(s.program)
	}
	s.args = withoutDefaults(s.args)
	return s.Names(prefixes...)
}

func (s Source) isScript() bool { return bytes.HasPrefix(s.program, []byte("#!")) }

func (s Source) withoutComments() Source {
	if !s.isScript() {
		return s
	}
	comment := hashComment
	if nodeScript.Match(s.program) {
		comment = slashComment
	}
	s.program = append([]byte("#!"), comment.ReplaceAll(s.program, nil)...)
	return s
}

// withoutDefaults removes each variable that is expanded with a default. If that also assigns
// the default to the variable, it removes the later uses too.
func withoutDefaults(text []byte) []byte {
	var kept []byte
	for {
		at := withDefault.FindSubmatchIndex(text)
		if at == nil {
			return append(kept, text...)
		}
		match := withDefault.FindSubmatch(text[at[0]:at[1]])
		target, variable, operator := match[1], match[2], match[3]
		kept = append(kept, text[:at[0]]...)
		text = text[at[8]:] // the default may name another variable
		if operator[0] == '=' || bytes.Equal(target, variable) {
			text = regexp.MustCompile(`\b`+string(variable)+`\b`).ReplaceAll(text, nil)
		}
	}
}
