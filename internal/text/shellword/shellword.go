// Package shellword quotes arguments in the commands that Dodona prints for a user to run.
package shellword

import (
	"strings"
	"unicode"
)

// Quote returns text as one word of a POSIX shell. It adds quotes only if they are required.
func Quote(text string) string {
	for _, c := range text {
		if !strings.ContainsRune("/._-+@%=:,", c) && !unicode.IsLetter(c) && !unicode.IsDigit(c) {
			return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
		}
	}
	return text
}
