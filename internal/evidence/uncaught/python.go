package uncaught

import (
	"regexp"
	"strings"
)

// Python prints the innermost frame last, and then the error's type.
type pythonState struct {
	inFrames   bool
	column     int // where the type will start, after the prefix of each line
	isChained  bool
	wrapsCause bool   // the current error was raised from the previous one
	isBoxed    bool   // by Rich
	location   string // the start of a frame that Rich has wrapped
	// Another line has followed the latest frame, so the next word that looks like a type may be anything.
	isInterrupted bool
}

var (
	// Loguru marks one frame with ">".
	pythonFrame = regexp.MustCompile(`^[ >] File "(.+?)", line (\d+)(?:, in (\S+))?`)
	// pythonType does not match the level of a log line that another thread prints, such as INFO.
	pythonType    = regexp.MustCompile(`^((?:[\w<>]+\.)*_?[A-Z]\w*[a-z]\w*|\w+\.(?:\w*error|timeout))(?:: |"|:?$)`)
	pythonRuntime = regexp.MustCompile(`^<|/lib(64)?/python3[\d.]*/`)
	boxedFrame    = regexp.MustCompile(`^(.+?):(\d+) ?in ?(\S+)$`)
)

func (s *scanner) readPython(line string) bool {
	state := &s.python
	switch at := strings.Index(line, ` File "`) - 1; {
	case containsAny(line, "Traceback (most recent call last):", "─ Traceback (most recent call last) ─"):
		s.begin(python, state.isChained)
		s.trace.errorType = ""
		corner := strings.Index(line, "╭")
		*state = pythonState{inFrames: true, column: corner, isBoxed: corner >= 0, wrapsCause: state.wrapsCause}
		return true
	case s.language != python:
		return false
	case !state.inFrames:
		isLink := containsAny(line, "During handling of the above", "The above exception was", "+----------")
		state.isChained = isLink || state.isChained && strings.Trim(line[min(state.column, len(line)):], " ") == ""
		if isLink {
			state.wrapsCause = !strings.Contains(line, "During handling")
		}
		return isLink
	case state.isBoxed && containsAny(line, "│", "╰"):
		s.readBoxed(line)
		return true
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
	s.trace.setPythonType(m[1], state.wrapsCause)
	state.inFrames = false
	return true
}

// readBoxed reads a line of Rich's box. Source code and variables are indented or marked.
func (s *scanner) readBoxed(line string) {
	state := &s.python
	state.isInterrupted = false
	_, text, _ := strings.Cut(line, "│ ")
	text = strings.TrimRight(text, "│ ")
	if text == "" || hasAnyPrefix(text, " ", "❱", "│", "╭", "╰") || len(state.location) > maxLine {
		state.location = ""
		return
	}
	state.location += text
	if m := boxedFrame.FindStringSubmatch(state.location); m != nil {
		s.trace.addInner(newFrame(m[1], m[2], m[3], pythonOwner(m[1])))
		state.location = ""
	}
}

// setPythonType follows an error's frames. If the application fails while it handles a disconnect,
// that is an error of its own.
func (t *trace) setPythonType(name string, wrapsCause bool) {
	if t.hasOwnFrame && !wrapsCause {
		t.disconnect.byClient, t.disconnect.onSocket = false, false
	}
	t.setType(name)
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
