package setup

import (
	"slices"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/envflags"
)

// An envFile is the text of a systemd EnvironmentFile. Its methods change only one variable.
type envFile string

// find returns the position and the value of the last assignment, which is the one that applies.
func (e envFile) find(name string) (start, end int, value string, found bool) {
	a, found := envflags.ParseFile(string(e))[name]
	return a.Start, a.End, a.Value, found
}

// words splits a variable as systemd does in a command. An invalid value has none.
func (e envFile) words(name string) (words []string, found bool) {
	_, _, value, found := e.find(name)
	words, _ = envflags.Split(value)
	return words, found
}

// with replaces a variable, or appends it.
func (e envFile) with(name string, words []string) envFile {
	line := envFile(wordsVariable(name, words))
	start, end, _, found := e.find(name)
	switch {
	case found:
		return e[:start] + line + e[end:]
	case e != "" && !strings.HasSuffix(string(e), "\n"):
		return e + "\n" + line
	}
	return e + line
}

// without removes every assignment of a variable.
func (e envFile) without(name string) envFile {
	return envFile(envflags.Without(string(e), name))
}

// flagValues lists what follows each use of a flag in a variable.
func (e envFile) flagValues(variable, name string) (values []string) {
	words, _ := e.words(variable)
	for i, word := range words {
		if value, joined := strings.CutPrefix(word, name+"="); joined {
			values = append(values, value)
		} else if word == name {
			values = append(values, append(words, "")[i+1])
		}
	}
	return values
}

// replaceFlag replaces a flag with exactly that value, if the variable has it.
func (e envFile) replaceFlag(variable string, old flag, replacement ...string) envFile {
	words, _ := e.words(variable)
	for i := range len(words) - 1 {
		if words[i] == old.name && words[i+1] == old.value {
			return e.with(variable, slices.Replace(words, i, i+2, replacement...))
		}
	}
	return e
}

// wordsVariable returns a line of an EnvironmentFile. systemd unquotes the value twice: when it
// reads the file, and when it splits $NAME into the arguments of a command.
func wordsVariable(name string, words []string) string {
	return envflags.Line(name, envflags.Join(words))
}
