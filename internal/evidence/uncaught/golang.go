package uncaught

import (
	"regexp"
	"strings"
)

var (
	goHeading = regexp.MustCompile(`(?:^|\W)(?:panic: |panic serving |panic recovered|PANIC RECOVER|(fatal error): )`)
	// goFrame also matches the format of Gin's recovery. An inlined call has no address.
	goFrame    = regexp.MustCompile(`(?:\t(\S.*?\.go):(\d+)(?: \+0x|$|")|(\S+\.go):(\d+) \(0x)`)
	goFunction = regexp.MustCompile(`(\S+)\([^()]*\)$`)
)

func (s *scanner) readGo(line string) bool {
	if s.heading.language != golang && s.language != golang && !containsAny(line, "panic", "PANIC", "fatal error: ") {
		return false
	}
	m := goFrame.FindStringSubmatch(line)
	if m == nil {
		return s.readGoHeading(line)
	}
	var function string
	if called := goFunction.FindStringSubmatch(s.callee); called != nil && m[1] != "" {
		function = called[1]
	}
	path := m[1] + m[3]
	name := function[strings.LastIndex(function, "/")+1:]
	if !s.addFrame(golang, newFrame(path, m[2]+m[4], name, goOwner(path, function))) {
		return false
	}
	if function == "panic" { // the frames so far are those of the function that recovers
		s.trace.place = frame{}
	}
	return true
}

func (s *scanner) readGoHeading(line string) bool {
	if s.language == golang && line == "" { // other goroutines may follow
		s.finish()
	}
	if s.heading.age > maxGap {
		s.heading = heading{}
	}
	m := goHeading.FindStringSubmatch(line)
	switch {
	case m == nil:
		return false
	case m[1] != "":
		s.heading = heading{language: golang, errorType: m[1]}
	default:
		s.heading = heading{language: golang, errorType: "panic"}
	}
	return true
}

func goOwner(path, function string) owner {
	directory := strings.LastIndex(function, "/") + 1
	name, _, _ := strings.Cut(function[directory:], ".")
	importPath := function[:directory] + name
	hasDomain := strings.Contains(importPath, ".")
	isStandard := !hasDomain && strings.Contains(path, "/src/"+importPath+"/")
	switch {
	case isStandard, strings.Contains(path, "/src/runtime/"), hasAnyPrefix(path, "runtime/", "net/http/", "reflect/"):
		return ofRuntime
	case containsAny(path, "@v", "/vendor/"):
		return ofLibrary
	}
	return ofApplication
}
