// Package checkoutput defines how the evidence of a failed script stores its output: a heading
// line, stdout and stderr. The exec plugin writes it, and the CLI shows its end, or an
// excerpt of the evidence of another plugin.
package checkoutput

import (
	"slices"
	"strings"
)

const (
	// Provider is the analysis plugin that writes such evidence.
	Provider = "exec"

	// maxSize leaves room for masked secrets within the host's limit for evidence.
	maxSize = 56 << 10
	// tailLines is how many lines of each stream Tail returns.
	tailLines = 40

	omitted    = "[output omitted]"
	stderrMark = "[stderr]"
	lineEnds   = "\r\n"
)

// Format returns the evidence. A stream that is too long loses its middle.
func Format(heading, stdout, stderr string) []byte {
	stderr = Shorten(stderr, max(maxSize/2, maxSize-len(stdout)))
	stdout = Shorten(stdout, maxSize-len(stderr))
	if stdout != "" && stderr != "" {
		stdout = strings.TrimSuffix(stdout, "\n") + "\n" + stderrMark + "\n"
	}
	return []byte(heading + "\n" + stdout + stderr)
}

// Shorten returns at most limit bytes from the start and the end of text.
func Shorten(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	start := limit / 4
	end := limit - start - len(omitted) - 1
	return Join(text[:start], text[len(text)-end:])
}

// Join marks the gap between the start and the end of a text. It drops the lines that the gap
// has cut, because the host cannot mask a part of a secret.
func Join(start, end string) string {
	text := WholeLines(start) + omitted + "\n"
	if at := strings.IndexAny(end, lineEnds); at >= 0 {
		text += end[at+1:]
	}
	return text
}

// WholeLines drops an unfinished last line.
func WholeLines(text string) string {
	return text[:strings.LastIndexAny(text, lineEnds)+1]
}

// Tail returns the last lines of each stream, so that noise on one cannot hide the other.
func Tail(evidence []byte) []string {
	_, output, _ := strings.Cut(string(evidence), "\n")
	stdout, stderr, both := strings.Cut(output, "\n"+stderrMark+"\n")
	if !both {
		return lastLines(output)
	}
	return slices.Concat(lastLines(stdout), []string{stderrMark}, lastLines(stderr))
}

func lastLines(text string) []string {
	if strings.TrimSpace(text) == "" {
		return nil
	}
	lines := strings.Split(strings.Trim(text, lineEnds), "\n")
	if len(lines) <= tailLines {
		return lines
	}
	return append([]string{omitted}, lines[len(lines)-tailLines:]...)
}
