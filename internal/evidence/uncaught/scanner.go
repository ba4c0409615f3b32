package uncaught

import (
	"bytes"
	"cmp"
	"regexp"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// maxLine is how many bytes of a line are read. One line of a structured log can have a whole trace.
	maxLine = 32 << 10
	// maxGap is how many other lines may separate two parts of a trace, such as those of a long message.
	maxGap = 40
)

type language uint8

const (
	none language = iota
	python
	php
	golang
	named // Node.js, Java and Ruby, which print the error's type and then the innermost frame
)

// A scanner finds the traces in one stream. A line may start with any prefix, such as a time or the
// name of a container.
type scanner struct {
	found   func(*donav1.UncaughtError)
	partial []byte // the line that has not ended yet
	skips   bool   // its start is missing

	trace    trace
	language language // of that trace
	gap      int      // the lines since its latest part

	heading heading
	python  pythonState
	php     phpState
	callee  string // the line before, which has the function of a Go frame

	recent []string // at most maxGap lines since the latest frame
}

// write takes the next bytes of the stream.
func (s *scanner) write(p []byte) {
	for {
		line, rest, ended := bytes.Cut(p, []byte("\n"))
		s.partial = append(s.partial, line[:min(len(line), maxLine-len(s.partial))]...)
		if !ended {
			return
		}
		if !s.skips {
			s.readPhysical(string(s.partial))
		}
		s.partial, s.skips, p = s.partial[:0], false, rest
	}
}

// skip continues after missing output. A part of a trace could be mistaken for another error.
func (s *scanner) skip() { *s = scanner{found: s.found, skips: true} }

// idle counts the latest trace, unless its type is still to come.
func (s *scanner) idle() {
	s.heading, s.recent = heading{}, nil
	if s.language != python || !s.python.inFrames {
		s.finish()
	}
}

var (
	color    = regexp.MustCompile("\x1b\\[[0-9;]*m")
	unescape = strings.NewReplacer(`\n`, "\n", `\r`, "", `\t`, "\t", `\"`, `"`, `\\`, `\`, `\/`, "/", `\u003c`, "<", `\u003e`, ">")
	// valueStart matches up to the start of the last string value in JSON or logfmt.
	valueStart = regexp.MustCompile(`^.*(?:[^\\]": ?|\w=)"`)
)

func (s *scanner) readPhysical(line string) {
	line = strings.TrimRight(line, "\r")
	if strings.Contains(line, "\x1b") {
		line = color.ReplaceAllString(line, "")
	}
	if s.readStructured(line) {
		return
	}
	first, _, hasEscapes := strings.Cut(line, `\n`)
	hasTrace := hasEscapes && containsAny(line, `\n    at `, `\n\tat `, `\n  File `, `\n#0 `, `.go:`, `.rb:`, `.erb:`, `\n      at `)
	if !hasTrace {
		s.read(line)
		return
	}
	if !containsAny(first, " error: ", "panic") { // PHP and Go name the error before its trace
		line = line[len(valueStart.FindString(first)):]
	}
	for inner := range strings.SplitSeq(unescape.Replace(line), "\n") {
		s.read(inner)
	}
}

func (s *scanner) read(line string) {
	s.gap++
	s.heading.age++
	switch {
	case s.readPython(line), s.readPHP(line), s.readGo(line), s.readNamed(line):
		s.gap, s.recent = 0, s.recent[:0]
	default:
		s.recent = append(s.recent[max(0, len(s.recent)+1-maxGap):], line)
	}
	if s.gap > maxGap {
		s.finish()
	}
	s.callee = line
}

// begin starts a trace, or the next error of the current one's chain.
func (s *scanner) begin(l language, isChained bool) {
	if !isChained || s.language != l {
		s.finish()
	}
	s.language, s.trace.isFirst, s.trace.hasOwnFrame = l, true, false
	s.heading = heading{}
}

func (s *scanner) finish() {
	if s.language == none {
		return
	}
	if s.language == php {
		s.endPHPFrame("")
	}
	if e := s.trace.result(); e != nil {
		s.found(e)
	}
	s.trace, s.language, s.python = trace{}, none, pythonState{}
}

// A heading is the latest line that names an error. It counts only if a frame follows.
type heading struct {
	language  language
	errorType string // empty = that of the chain so far
	shownType string
	isChained bool
	isAborted bool // the client has cancelled its request
	age       int  // in lines
}

func (s *scanner) hasHeading(l language) bool {
	return s.heading.language == l && s.heading.age <= maxGap
}

// addFrame adds a frame to the trace that the latest heading starts, or else to the current one.
func (s *scanner) addFrame(l language, f frame) bool {
	if h := s.heading; s.hasHeading(l) {
		s.begin(l, h.isChained)
		s.trace.setType(cmp.Or(h.errorType, s.trace.errorType))
		s.trace.shownType = h.shownType
		s.trace.disconnect.byClient = s.trace.disconnect.byClient || h.isAborted
	}
	s.heading, s.recent = heading{}, s.recent[:0]
	if s.language != l {
		return false
	}
	s.trace.addOuter(f)
	return true
}
