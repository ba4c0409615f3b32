package uncaught

import (
	"regexp"
	"slices"
	"strings"
)

// An error's name can be any word. It is recognized only once a frame follows, because ordinary log
// lines look the same.

// anyError is the type of a JavaScript error with such a name. A line of its message can be mistaken
// for the name, so that is not part of its ID.
const anyError = "Error"

var (
	// node-postgres and Bun print this name.
	lowercaseError = regexp.MustCompile(`(?:^|[\s"])error: `)
	customName     = regexp.MustCompile(`^[A-Z][\w$]*[a-z][\w$]*(?: \[\w+\])?(?::|$)`)
	compoundName   = regexp.MustCompile(`(?:^|\s)((?:[A-Z][a-z]+){2,})(?: \[\w+\])?(?:: |:?$)`)

	javaClass = regexp.MustCompile(`^(?:Exception in thread "[^"]*" ([\w$.]+)|((?:[a-z]\w*\.)+[A-Z][\w$]*))(?:: |$)`)
	// rubyClass matches the formats of Rails, Logger and Sinatra.
	rubyClass = regexp.MustCompile(`(?:^|\s)([A-Z]\w*[a-z]\w*) \(.*\):$|(?:ERROR|FATAL) -- .* \(([A-Z]\w*[a-z]\w*)\)$| - ([A-Z]\w*[a-z]\w*) - .*:$`)
)

// withoutPrefix removes as many bytes from a line as precede the indentation of a frame.
func withoutPrefix(line, prefix string) string {
	return line[min(len(line), len(strings.TrimRight(prefix, " "))):]
}

func afterPrefix(line, prefix string) string {
	return strings.TrimLeft(withoutPrefix(line, prefix), " ")
}

// sinceHeading returns the recent lines that follow the latest heading, if there is one.
func (s *scanner) sinceHeading() []string {
	if !s.hasHeading(named) {
		return s.recent
	}
	return s.recent[max(0, len(s.recent)+1-max(1, s.heading.age)):]
}

// inferNodeHeading looks for the start of a trace before a frame with that prefix.
func (s *scanner) inferNodeHeading(prefix string) {
	if s.hasHeading(named) { // it may belong to an earlier message
		startsError := func(line string) bool { return strings.HasPrefix(afterPrefix(line, prefix), "error: ") }
		if slices.ContainsFunc(s.sinceHeading(), startsError) && !s.heading.isChained {
			s.heading = heading{language: named, errorType: anyError}
		}
		return
	}
	line, found := s.findNodeHeading(prefix)
	isNested := strings.HasPrefix(withoutPrefix(line, prefix), "  ") || strings.Contains(line, "aused by: ")
	if !found || isNested && s.language == named {
		return
	}
	s.heading = heading{language: named, errorType: anyError, shownType: s.onlyCompoundName(prefix)}
}

func (s *scanner) findNodeHeading(prefix string) (heading string, found bool) {
	for _, line := range slices.Backward(s.recent) {
		switch {
		case notAnError.MatchString(line):
			return "", false
		case lowercaseError.MatchString(line):
			return line, true
		case customName.MatchString(afterPrefix(line, prefix)):
			heading, found = line, true // unless it is part of a warning's message
			if compoundName.MatchString(line) {
				return heading, found
			}
		}
	}
	if found || len(s.recent) == 0 || s.language == named { // another process may have interrupted the trace
		return heading, found
	}
	heading = s.recent[len(s.recent)-1]
	return heading, strings.Contains(heading, ": ")
}

// onlyCompoundName returns a name such as OutOfStock, unless it could be part of a message.
func (s *scanner) onlyCompoundName(prefix string) string {
	last := len(s.recent) - 1
	line := afterPrefix(s.recent[last], prefix)
	m := compoundName.FindStringSubmatch(line)
	isHeading := func(line string) bool {
		return compoundName.MatchString(line) || lowercaseError.MatchString(line) || customName.MatchString(afterPrefix(line, prefix))
	}
	if m == nil || !strings.HasPrefix(line, m[1]) || slices.ContainsFunc(s.recent[:last], isHeading) {
		return ""
	}
	return m[1]
}

func (s *scanner) inferJavaHeading(prefix string) {
	if lines := s.sinceHeading(); len(lines) > 0 {
		s.inferHeading(javaClass, afterPrefix(lines[len(lines)-1], prefix))
	}
}

func (s *scanner) inferRubyHeading() {
	const distance = 2 // Rails prints an empty line before the frames
	lines := s.sinceHeading()
	for _, line := range lines[max(0, len(lines)-distance):] {
		s.inferHeading(rubyClass, line)
	}
}

// inferHeading takes the type from the one group of a pattern that matches.
func (s *scanner) inferHeading(pattern *regexp.Regexp, line string) {
	if m := pattern.FindStringSubmatch(line); m != nil {
		s.heading = heading{language: named, errorType: strings.Join(m[1:], "")}
	}
}
