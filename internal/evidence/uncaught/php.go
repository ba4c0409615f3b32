package uncaught

import (
	"cmp"
	"regexp"
	"strings"
)

// PHP prints a frame's function one line after its file.
type phpState struct {
	path, line string
	inFrames   bool
	hasEnded   bool // so that the frames of a following error are not added
}

var (
	// phpHeading also matches an exception that Monolog has formatted.
	phpHeading  = regexp.MustCompile(`(Fatal error|Parse error): +(?:Uncaught ([A-Za-z_][\w\\]*))?|\[object\] \(([A-Za-z_][\w\\]*)\(code: `)
	phpLocation = regexp.MustCompile(`.* (?:in|at) (\S.*?\.(?:php|phtml|inc))(?::| on line )(\d+)`)
	phpFrame    = regexp.MustCompile(`#\d+ (?:\{main\}|(?:(.+?)\((\d+)\)|\[internal function\]): ([^(]*))`)
)

func (s *scanner) readPHP(line string) bool {
	if containsAny(line, " error: ", "[object] (") {
		if m := phpHeading.FindStringSubmatch(line); m != nil {
			s.begin(php, false)
			s.php = phpState{}
			s.trace.setType(strings.ReplaceAll(cmp.Or(m[2], m[3], m[1]), `\\`, `\`))
			s.readPHPLocation(line)
			return true
		}
	}
	state := &s.php
	if s.language != php {
		return false
	}
	if state.hasEnded {
		if phpFrame.MatchString(line) { // the latest heading was that of a following error
			s.heading = heading{}
		}
		return false
	}
	if m := phpFrame.FindStringSubmatch(line); m != nil {
		s.endPHPFrame(strings.ReplaceAll(m[3], `\\`, `\`))
		*state = phpState{path: m[1], line: m[2], inFrames: true, hasEnded: m[3] == ""}
		return true
	}
	// A message can have several lines, and the location follows the last one.
	isException := !strings.HasSuffix(s.trace.errorType, " error")
	mayContinue := !state.inFrames && (isException || state.path == "")
	return mayContinue && s.readPHPLocation(line)
}

func (s *scanner) readPHPLocation(line string) bool {
	m := phpLocation.FindStringSubmatch(line)
	if m != nil {
		s.php.path, s.php.line = m[1], m[2]
	}
	return m != nil
}

func (s *scanner) endPHPFrame(function string) {
	if s.php.path == "" {
		return
	}
	// The names of closures and anonymous classes can contain a path.
	if before, _, found := strings.Cut(function, "{closure"); found {
		function = before + "closure"
	}
	if strings.Contains(function, "@anonymous") {
		function = function[strings.LastIndexAny(function, ">:")+1:]
	}
	f := newFrame(s.php.path, s.php.line, function, phpOwner(s.php.path))
	f.function = unqualifiedClass(function)
	s.trace.addOuter(f)
	s.php.path = ""
}

func phpOwner(path string) owner {
	if strings.Contains(path, "/vendor/") {
		return ofLibrary
	}
	return ofApplication
}

func unqualifiedClass(function string) string { return function[strings.LastIndex(function, `\`)+1:] }
