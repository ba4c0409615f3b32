package uncaught

import (
	"regexp"
	"strings"
)

// Python prints the innermost frame last, and then the error's type.
type pythonState struct {
	inFrames  bool
	column    int // where the type will start, after the prefix of each line
	isChained bool
	// Another line has followed the latest frame, so the next word that looks like a type may be anything.
	isInterrupted bool
}

var (
	// Loguru marks one frame with ">".
	pythonFrame = regexp.MustCompile(`^[ >] File "(.+?)", line (\d+)(?:, in (\S+))?`)
	// pythonType does not match the level of a log line that another thread prints, such as INFO.
	pythonType    = regexp.MustCompile(`^((?:[\w<>]+\.)*_?[A-Z]\w*[a-z]\w*|\w+\.(?:\w*error|timeout))(?:: |"|:?$)`)
	pythonRuntime = regexp.MustCompile(`^<|/lib(64)?/python3[\d.]*/`)
)

func (s *scanner) readPython(line string) bool {
	state := &s.python
	switch at := strings.Index(line, ` File "`) - 1; {
	case strings.Contains(line, "Traceback (most recent call last):"):
		s.begin(python, state.isChained)
		s.trace.errorType = ""
		*state = pythonState{inFrames: true, column: -1}
		return true
	case s.language != python:
		return false
	case !state.inFrames:
		isLink := containsAny(line, "During handling of the above", "The above exception was", "+----------")
		state.isChained = isLink || state.isChained && strings.Trim(line[min(state.column, len(line)):], " ") == ""
		return isLink
	case at >= 0:
		m := pythonFrame.FindStringSubmatch(line[at:])
		if m != nil {
			state.column, state.isInterrupted = at, false
			s.trace.addInner(newFrame(m[1], m[2], m[3], pythonOwner(m[1])))
		}
		return m != nil
	case state.column < 0, state.column >= len(line), line[state.column] == ' ', state.isInterrupted:
		return false
	}
	m := pythonType.FindStringSubmatch(line[state.column:])
	if m == nil {
		state.isInterrupted = true
		return false
	}
	s.trace.setType(m[1])
	state.inFrames = false
	return true
}

func pythonOwner(path string) owner {
	switch {
	case containsAny(path, "site-packages", "dist-packages"):
		return ofLibrary
	case pythonRuntime.MatchString(path):
		return ofRuntime
	}
	return ofApplication
}
