// Package text makes text from outside the host fit for a status or an audit entry.
package text

import (
	"strings"
	"unicode"
)

// MaxLine is the length at which Line truncates, in bytes.
const MaxLine = 512

// Line returns s as one line of valid UTF-8 without control characters.
func Line(s string) string {
	s = strings.ToValidUTF8(s, "\uFFFD")
	s = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, s)
	return strings.TrimSpace(Clip(s, MaxLine))
}

// Clip truncates s to limit bytes, and marks the cut with an ellipsis.
func Clip(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	return strings.ToValidUTF8(s[:limit], "") + "…"
}
