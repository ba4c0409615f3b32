package lastoutput

import (
	"cmp"
	"path"
	"regexp"
	"strings"
	"sync"
)

// patterns are compiled on first use, because every built-in plugin's process links this package.
var patterns = sync.OnceValue(func() (p struct{ goFrame, pythonFrame, nodeSource, nodeFrame, nodeError, library *regexp.Regexp }) {
	p.goFrame = regexp.MustCompile(`^\t(\S.*\.go):(\d+)`)
	p.pythonFrame = regexp.MustCompile(`^  File "(.+)", line (\d+)`)
	p.nodeSource = regexp.MustCompile(`^((?:/|file:|node:).+):(\d+)$`)
	p.nodeFrame = regexp.MustCompile(`^    at (?:.*\()?([^()]+):(\d+):\d+`)
	p.nodeError = regexp.MustCompile(`^(\w*Error|\w*Exception|error)( \[\w+\])?(: |$)`)
	p.library = regexp.MustCompile(`^(node:|<)|(^|/)(node_modules|site-packages|dist-packages|lib/python[\d.]+|runtime)/`)
	return p
})

// startTrace returns the trace that a line begins, or nil.
func startTrace(text string) (t trace) {
	switch {
	case isLogLine(text):
		return nil
	case startsPanic(text):
		return &goTrace{report: report{message: []string{text}}}
	case startsTraceback(text):
		t = new(pythonTrace)
	case patterns().nodeSource.MatchString(text), patterns().nodeError.MatchString(text):
		t = new(nodeTrace)
	default:
		return nil
	}
	t.add(text)
	return t
}

func startsPanic(text string) bool {
	return strings.HasPrefix(text, "panic: ") || strings.HasPrefix(text, "fatal error: ")
}

// startsTraceback includes a syntax error in the main file, which has no heading.
func startsTraceback(text string) bool {
	return text == "Traceback (most recent call last):" || strings.HasPrefix(text, `  File "`)
}

type report struct {
	message  []string
	location string
}

func (r *report) result() ([]string, string) { return r.message, r.location }

func (r *report) extend(text string) {
	if len(r.message) < maxLines {
		r.message = append(r.message, strings.TrimSpace(text))
	}
}

// ownFrame returns FILE:LINE if the text is a frame outside the runtime and installed libraries.
func ownFrame(frame *regexp.Regexp, text string) string {
	match := frame.FindStringSubmatch(text)
	if match == nil || patterns().library.MatchString(match[1]) {
		return ""
	}
	return path.Base(match[1]) + ":" + match[2]
}

// A goTrace has the message first, with its further lines indented, and then the stacks.
type goTrace struct {
	report
	inStack bool
}

func (t *goTrace) add(text string) bool {
	switch {
	case !t.inStack && strings.HasPrefix(text, "\t"):
		t.extend(text)
	case t.location == "":
		t.inStack, t.location = true, ownFrame(patterns().goFrame, text)
	}
	return true
}

// A pythonTrace has indented frames, innermost last, and then the message.
type pythonTrace struct{ report }

func (t *pythonTrace) add(text string) bool {
	inMessage := len(t.message) > 0
	switch {
	case startsPanic(text), inMessage && startsTraceback(text):
		return false
	case !inMessage && (startsTraceback(text) || text[0] == ' '):
		t.location = cmp.Or(ownFrame(patterns().pythonFrame, text), t.location)
	default:
		t.extend(text)
	}
	return true
}

// A nodeTrace has the source line if the error was uncaught, then the message, the frames, the
// error's properties and the version of Node.js.
type nodeTrace struct {
	report
	source   string // the location of a syntax error, which no frame has
	inStack  bool
	complete bool // a frame or the version shows that Node.js wrote this
}

func (t *nodeTrace) add(text string) bool {
	trimmed := strings.TrimSpace(text)
	switch {
	case startsPanic(text), startsTraceback(text):
		return false
	case strings.HasPrefix(text, "Node.js v"), strings.HasPrefix(text, "(Use `node --trace-"):
		t.complete = true
	case strings.HasPrefix(text, "    at "):
		t.inStack, t.complete = true, true
		t.location = cmp.Or(t.location, ownFrame(patterns().nodeFrame, text))
	case t.inStack:
		if cause, ok := strings.CutPrefix(trimmed, "[cause]: "); ok {
			t.extend("caused by " + cause)
		}
		return text[0] == ' ' || text == "}"
	case len(t.message) == 0 && patterns().nodeSource.MatchString(text):
		t.source = ownFrame(patterns().nodeSource, text)
	case strings.Trim(trimmed, "^") == "":
		t.message = nil // that was the source line
	case patterns().nodeError.MatchString(text):
		t.message = []string{trimmed} // a long source line has no carets
	default:
		t.extend(text)
	}
	return true
}

func (t *nodeTrace) result() ([]string, string) {
	if !t.complete {
		return nil, ""
	}
	return t.message, cmp.Or(t.location, t.source)
}
