package uncaught

import (
	"regexp"
	"slices"
	"strings"
)

// Node.js, Java and Ruby print an error's type and message, and then its frames.

var (
	errorName = regexp.MustCompile(`(?:^|[\s"\[(<{])` +
		`((?:\w+\.)*(?:[A-Z][\w$]*)?(?:Error|Exception|Throwable)|[A-Z]\w*(?:::[A-Z]\w*)+)` +
		`(?::\s|:$| \[| \(| - |$)`)
	// rubyLogged matches the end of an exception that Ruby's Logger prints.
	rubyLogged = regexp.MustCompile(` \(([A-Z]\w*Error|[A-Z]\w*(?:::[A-Z]\w*)+)\)$`)
	// notAnError matches what Node.js prints before the frames of a warning or of console.trace.
	notAnError = regexp.MustCompile(`\w*Warning: |(?:^|\s)Trace(?::|$)`)

	nodeFrame = regexp.MustCompile(`^(?:async )?(?:new )?(?:([^\s(]+)(?: \[as [^\]]*\])? \()?(.+?):(\d+):(\d+)`)
	javaFrame = regexp.MustCompile(`^(?:[\w.@-]*/)*?([\w$.<>-]+)\(([\w$. -]+)(?::(\d+))?\)`)
	rubyFrame = regexp.MustCompile("([^\\s\"]+):(\\d+):in [`']([^']+)'(?:: .* \\(([A-Z][\\w:]*)\\)$)?")
	// templateFrame matches a frame of a Rails view, which has no method.
	templateFrame = regexp.MustCompile(`(?:^|\s)(\S+\.(?:erb|haml|slim|jbuilder|builder)):(\d+)(?:$|")`)
	// sourceLine matches the code that Rails and Bun quote.
	sourceLine = regexp.MustCompile(`^ *\d+ \| |   \d+: `)
)

// readNamed reports whether a line is a frame, also of something that is no error.
func (s *scanner) readNamed(line string) bool {
	if prefix, call, found := cutAny(line, "\tat ", "    at "); found {
		if m := nodeFrame.FindStringSubmatch(call); m != nil {
			s.inferNodeHeading(prefix)
			s.addFrame(named, newNodeFrame(m[2], m[3], m[4], m[1]))
			return true
		}
		if m := javaFrame.FindStringSubmatch(call); m != nil {
			s.inferJavaHeading(prefix)
			return s.addFrame(named, newJavaFrame(m[2], m[3], m[1]))
		}
		if strings.Contains(call, "<anonymous>") { // the first frame may have no file
			s.inferNodeHeading(prefix)
		}
		return s.language == named
	}
	isQueryCaller := strings.Contains(line, "↳") // Rails marks it with that arrow
	if strings.Contains(line, ":in ") && !isQueryCaller {
		if m := rubyFrame.FindStringSubmatch(line); m != nil {
			return s.addRubyFrame(newRubyFrame(m[1], m[2], m[3]), m[4])
		}
	}
	if strings.Contains(line, "views/") && !isQueryCaller {
		if m := templateFrame.FindStringSubmatch(line); m != nil {
			// Any frame with a method takes precedence, because accepted IDs are based on those.
			return s.addFrame(named, newFrame(m[1], m[2], "", ofRuntime))
		}
	}
	s.readHeading(line)
	return false
}

// addRubyFrame also takes the type that Ruby prints on the line of an uncaught error's first frame.
func (s *scanner) addRubyFrame(f frame, errorType string) bool {
	if errorType != "" {
		s.heading = heading{language: named, errorType: errorType}
	}
	s.inferRubyHeading()
	if !s.addFrame(named, f) {
		return false
	}
	if place := s.trace.place; place.file == f.file && place.line == f.line { // a built-in method has its caller's line
		s.trace.place = f
	}
	return true
}

func (s *scanner) readHeading(line string) {
	if !containsAny(line, "Error", "Exception", "Throwable", "::", "Warning: ", "Trace") || sourceLine.MatchString(line) {
		return
	}
	m := errorName.FindStringSubmatch(line)
	if m == nil {
		m = rubyLogged.FindStringSubmatch(line)
	}
	switch {
	case m != nil && containsAny(line, "Suppressed: ", "[cause]: "): // these say less than the first type
		s.heading = heading{language: named, isChained: true}
	case m != nil:
		s.heading = heading{language: named, errorType: m[1], isChained: strings.Contains(line, "Caused by: ")}
		s.heading.isAborted = namesAbortedRequest(line)
	case notAnError.MatchString(line):
		s.heading = heading{}
		s.finish()
	}
}

func cutAny(text string, separators ...string) (before, after string, found bool) {
	for _, separator := range separators {
		if before, after, found = strings.Cut(text, separator); found {
			break
		}
	}
	return before, after, found
}

// bundleNames are the usual names of a file that has a whole application.
var bundleNames = []string{"index", "main", "server", "app", "bundle", "chunk", "out", "dist"}

// newNodeFrame allows for bundlers, which rename files and shorten the names of functions. So a
// frame's function identifies it, or else the start of its file's name, unless that is generated too.
func newNodeFrame(path, line, column, function string) frame {
	const (
		maxMinifiedName    = 3
		maxOrdinaryColumns = 3 // digits
	)
	o := ofApplication
	switch {
	case hasAnyPrefix(path, "node:", "internal/", "<"):
		o = ofRuntime
	case strings.Contains(path, "node_modules"):
		o = ofLibrary
	}
	path, _, _ = strings.Cut(path, "?")
	f := newFrame(path, line, function, o)
	f.key = strings.TrimRight(unqualified(function), "0123456789$")
	if len(f.key) > maxMinifiedName && f.key != "<anonymous>" {
		return f
	}
	f.key = word.FindString(f.file)
	if generated.MatchString(f.key) || slices.Contains(bundleNames, f.key) || len(column) > maxOrdinaryColumns {
		f.key = ""
	}
	return f
}

// javaLibraries are prefixes of packages, because a frame does not show where its class comes from.
// Most open source libraries are below org and io.
var javaLibraries = []string{
	"org.", "io.", "javax.", "jakarta.", "reactor.", "oracle.", "redis.", "okhttp3.", "software.amazon.", "com.amazonaws.",
	"com.fasterxml.", "com.google.", "com.microsoft.", "com.mongodb.", "com.mysql.", "com.zaxxer.",
}

func newJavaFrame(file, line, method string) frame {
	o := ofApplication
	switch {
	case hasAnyPrefix(method, "java.", "jdk.", "sun.", "com.sun.", "kotlin.", "scala."):
		o = ofRuntime
	case hasAnyPrefix(method, javaLibraries...):
		o = ofLibrary
	}
	class, _ := strings.CutSuffix(method, "."+unqualified(method))
	return newFrame(file, line, unqualified(class)+"."+unqualified(method), o)
}

// newRubyFrame leaves out the blocks and the class, which only some versions of Ruby print.
func newRubyFrame(path, line, label string) frame {
	o := ofApplication
	switch {
	case strings.Contains(path, "/gems/"):
		o = ofLibrary
	case containsAny(path, "/lib/ruby/", "<internal:"):
		o = ofRuntime
	}
	return newFrame(path, line, label[strings.LastIndexAny(label, " #.")+1:], o)
}
