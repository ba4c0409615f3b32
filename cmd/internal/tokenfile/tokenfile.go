// Package tokenfile reads the bootstrap token files of dona, the gateway and the checker.
package tokenfile

import (
	"strings"

	"github.com/dodona-project/dodona/internal/text/textfile"
)

// Read returns the token in a file, in either form that Parse accepts.
func Read(path string) (string, error) {
	text, err := textfile.Read(path)
	return Parse(string(text)), err
}

// Parse accepts a bare token, or the output of dona svid token create.
func Parse(text string) string {
	text = textfile.Trim(text)
	if words := strings.Fields(text); len(words) > 1 && words[0] == "token" {
		return words[1]
	}
	return text
}
