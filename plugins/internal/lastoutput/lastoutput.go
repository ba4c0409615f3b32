// Package lastoutput finds the error in what a failed plugin wrote to stderr. The host and the
// conformance suite quote it after "last output:". The last line is often not the error: Node.js
// ends with its version, Go with a stack, and a Python exception can have several lines.
package lastoutput

import (
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/text/line"
)

const (
	maxErrorLen   = 300
	maxContextLen = 120
	maxLineLen    = 2 << 10
	maxLines      = 16
	// recentFor is how long after a trace begins it can explain an exit. Some programs print
	// one and continue.
	recentFor = 10 * time.Second
)

// A Tracker reads stderr line by line, in limited memory. The zero value is ready to use. It is not
// safe for concurrent use.
type Tracker struct {
	last   string
	at     time.Time // of the last line
	before []string  // plain lines that directly precede it

	trace trace // nil if the last line is not part of one
	began time.Time
}

// A trace is a runtime's report of an uncaught error.
type trace interface {
	// add reports whether the line belongs to the trace.
	add(text string) bool
	// result returns the lines of the message, if any, and FILE:LINE in the plugin's own code.
	result() (message []string, location string)
}

// Add records a line. Mask its secrets first, because lines are truncated and joined.
func (t *Tracker) Add(text string) {
	if strings.TrimSpace(text) == "" {
		return
	}
	text = strings.Clone(text[:min(len(text), maxLineLen)])
	now := time.Now()
	if isLogLine(text) || isLogLine(t.last) || now.Sub(t.at) > recentFor {
		t.before = nil
	} else {
		t.before = append(t.before[max(0, len(t.before)-2):], strings.TrimSpace(t.last))
	}
	t.last, t.at = text, now

	if isLogLine(text) || now.Sub(t.began) > recentFor {
		t.trace = nil
	}
	if t.trace == nil || !t.trace.add(text) {
		t.trace, t.began = startTrace(text), now
	}
}

// A Cause is printable, and fits on one line.
type Cause struct {
	Error   string // empty if there was no output
	Context string // the location or the preceding lines in parentheses, with a leading space; may be empty
}

func (c Cause) String() string { return c.Error + c.Context }

// Cause returns the error of the most recent trace, or else the last line.
func (t *Tracker) Cause() Cause {
	if t.trace != nil && time.Since(t.began) <= recentFor {
		if message, location := t.trace.result(); len(message) > 0 {
			return Cause{join(message, " ", maxErrorLen), parenthesize("at ", location)}
		}
	}
	return Cause{join([]string{t.last}, "", maxErrorLen), parenthesize("after: ", strings.Join(t.before, " | "))}
}

// LogLine returns the whole last line if it is a JSON object.
func (t *Tracker) LogLine() (string, bool) { return t.last, isLogLine(t.last) }

func isLogLine(text string) bool {
	rest, object := strings.CutPrefix(text, "{")
	return object && strings.HasPrefix(strings.TrimSpace(rest), `"`)
}

func join(lines []string, separator string, limit int) string {
	return line.Of(strings.TrimSpace(strings.Join(lines, separator)), limit)
}

func parenthesize(label, text string) string {
	if text == "" {
		return ""
	}
	return " (" + label + line.Of(text, maxContextLen) + ")"
}
