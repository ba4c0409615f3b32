// Package envflags reads a command's default flags from an environment variable. dona setup
// passes its settings in that way, so that the flags in a user's own file override them. It also
// parses such files.
package envflags

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	"github.com/spf13/pflag"
)

// The variables of dona run and dona proxy.
const (
	Run   = "DONA_RUN_FLAGS"
	Proxy = "DONA_PROXY_FLAGS"

	// Test is the default of dona run --test. dona ship writes it into a version's own settings.
	Test = "DONA_RUN_TEST"
)

// Apply sets the flags in text that the command line has not set.
func Apply(flags *pflag.FlagSet, text string) error {
	words, err := Split(text)
	if err != nil {
		return err
	}
	explicit := map[string]bool{}
	flags.Visit(func(f *pflag.Flag) { explicit[f.Name] = true })
	parser := pflag.NewFlagSet("", pflag.ContinueOnError) // flags keeps its arguments
	parser.SetOutput(io.Discard)
	parser.AddFlagSet(flags)
	err = parser.ParseAll(words, func(f *pflag.Flag, value string) error {
		if explicit[f.Name] {
			return nil
		}
		return flags.Set(f.Name, value)
	})
	if err == nil && parser.NArg() > 0 {
		return fmt.Errorf("%q is not a flag", parser.Arg(0))
	}
	return err
}

var plainWord = regexp.MustCompile(`^[\w@%+=:,./{}-]+$`)

// Join quotes words for Split, and for the way in which systemd splits $NAME in a command.
func Join(words []string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		quoted[i] = word
		if !plainWord.MatchString(word) {
			quoted[i] = "'" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(word) + "'"
		}
	}
	return strings.Join(quoted, " ")
}

// Split separates words at white space outside quotes. A backslash escapes the next character.
func Split(text string) (words []string, err error) {
	var word strings.Builder
	var quote rune
	inWord, escaped := false, false
	for _, c := range text + " " {
		isSpace := strings.ContainsRune(" \t\r\n", c)
		isQuote := c == '"' || c == '\''
		switch {
		case escaped:
			word.WriteRune(c)
			escaped = false
		case c == '\\':
			escaped, inWord = true, true
		case quote != 0 && c == quote:
			quote = 0
		case quote == 0 && isQuote:
			quote, inWord = c, true
		case quote != 0 || !isSpace:
			word.WriteRune(c)
			inWord = true
		case inWord:
			words = append(words, word.String())
			word.Reset()
			inWord = false
		}
	}
	if inWord {
		return nil, errors.New("a quote is not closed, or the last character is a backslash")
	}
	return words, nil
}
