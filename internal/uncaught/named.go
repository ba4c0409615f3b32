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
	// notAnError matches what Node.js prints before the frames of a warning or of console.trace.
	notAnError = regexp.MustCompile(`\w*Warning: |(?:^|\s)Trace(?::|$)`)

	nodeFrame = regexp.MustCompile(`^(?:async )?(?:new )?(?:([^\s(]+)(?: \[as [^\]]*\])? \()?(.+?):(\d+):(\d+)`)
	javaFrame = regexp.MustCompile(`^(?:[\w.@-]*/)*?([\w$.<>-]+)\(([\w$. -]+)(?::(\d+))?\)`)
	rubyFrame = regexp.MustCompile("([^\\s\"]+):(\\d+):in [`']([^']+)'(?:: .* \\(([A-Z][\\w:]*)\\)$)?")
)

func (s *scanner) readNamed(line string) bool {
	if _, call, found := cutAny(line, "\tat ", "    at "); found {
		if m := nodeFrame.FindStringSubmatch(call); m != nil {
			return s.addFrame(named, newNodeFrame(m[2], m[3], m[4], m[1]))
		}
		if m := javaFrame.FindStringSubmatch(call); m != nil {
			return s.addFrame(named, newJavaFrame(m[2], m[3], m[1]))
		}
		return s.language == named
	}
	if strings.Contains(line, ":in ") && !strings.Contains(line, "↳") { // Rails marks the caller of a query with that arrow
		if m := rubyFrame.FindStringSubmatch(line); m != nil {
			if m[4] != "" {
				s.heading = heading{language: named, errorType: m[4]}
			}
			return s.addFrame(named, newRubyFrame(m[1], m[2], m[3]))
		}
	}
	s.readHeading(line)
	return false
}

func (s *scanner) readHeading(line string) {
	if !containsAny(line, "Error", "Exception", "Throwable", "::", "Warning: ", "Trace") {
		return
	}
	if m := errorName.FindStringSubmatch(line); m != nil {
		isChained := containsAny(line, "Caused by: ", "Suppressed: ", "[cause]: ")
		s.heading = heading{language: named, errorType: m[1], isChained: isChained}
	} else if notAnError.MatchString(line) {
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

func newJavaFrame(file, line, method string) frame {
	o := ofApplication
	switch {
	case hasAnyPrefix(method, "java.", "jdk.", "sun.", "com.sun.", "kotlin.", "scala."):
		o = ofRuntime
	case hasAnyPrefix(method, "javax.", "jakarta.", "org.springframework.", "org.apache.", "org.eclipse.", "org.hibernate.",
		"org.postgresql.", "com.mysql.", "com.zaxxer.", "com.fasterxml.", "com.google.", "io.netty.", "reactor."):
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
