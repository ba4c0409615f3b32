package ship

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/container"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/envflags"
)

// The lengths from which a text is hidden in output. Shorter ones, such as "true", would match too much.
const (
	minSecret   = 8
	minPassword = 4
)

// ignoredLine is systemd's message, which can quote a line that the file no longer has.
var ignoredLine = regexp.MustCompile(`(?s)(Ignoring invalid environment assignment )'.*?('(: /\S+)|\z)`)

// A redactor replaces the values of a version's settings with their names. The application's output
// goes to the log of a CI job, which more people can read than the server's journal.
type redactor struct{ secrets *strings.Replacer }

func (r redactor) redact(text string) string {
	return r.secrets.Replace(ignoredLine.ReplaceAllString(text, "$1[hidden]$3"))
}

func (s *Site) redactor(versions ...string) (redactor, error) {
	files := []string{s.SharedFile()}
	for _, name := range versions {
		files = append(files, s.OwnFile(name))
	}
	labels := map[string]string{}
	for _, file := range files {
		text, err := readOptional(file)
		if err != nil {
			return redactor{}, err
		}
		for variable, texts := range envflags.Values(text) {
			for _, secret := range secretsOf(variable, texts) {
				labels[secret] = "[" + cmp.Or(variable, "ignored line") + "]"
			}
		}
	}
	longestFirst := func(a, b string) int { return cmp.Compare(len(b), len(a)) }
	var pairs []string
	for _, secret := range slices.SortedFunc(maps.Keys(labels), longestFirst) {
		pairs = append(pairs, secret, labels[secret])
	}
	return redactor{strings.NewReplacer(pairs...)}, nil
}

func secretsOf(variable string, texts []string) (secrets []string) {
	for line := range strings.Lines(strings.Join(texts, "\n")) {
		line = strings.TrimSpace(line)
		if len(line) >= minSecret && !container.IsOwnVariable(variable) {
			secrets = append(secrets, line)
		}
		secrets = append(secrets, envflags.Passwords(line)...)
	}
	return slices.DeleteFunc(secrets, func(secret string) bool { return len(secret) < minPassword })
}
