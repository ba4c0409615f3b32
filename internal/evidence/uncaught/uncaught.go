// Package uncaught counts the uncaught errors in an application's output. It recognizes the stack
// traces of Python, Node.js, Bun, PHP, Ruby, Java and Go, and keeps only an error's type and place,
// because a message can contain passwords or personal data.
//
// It does not recognize other runtimes, such as .NET, Rust and Elixir. Of the JSON logs that list
// their frames, it reads only structlog's and Monolog's. It misses Rich's box if that is drawn with
// ASCII characters, or stored in a JSON string.
package uncaught

import (
	"regexp"
	"sync"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// MaxKinds is how many kinds of error a process or a variant keeps. It forgets the least recent one.
const MaxKinds = 64

// Symptom is the first part of a Difference. By itself it accepts every error.
const Symptom = "uncaught"

var (
	validID    = regexp.MustCompile(`^[0-9a-f]{8}$`)
	validType  = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^([\w$.:\\<>]{1,100}|[A-Za-z]{1,8} error)$`) })
	validPlace = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^[\w$.@+<>\[\]-]{1,100}(:\d{1,9})?( in [\w$.:#?!=*()<>\\-]{1,100})?$`)
	})
)

// IsID reports whether a string could identify an error.
func IsID(text string) bool { return validID.MatchString(text) }

// IsValid reports whether a reported error could come from this package.
func IsValid(e *donav1.UncaughtError) bool {
	isNamed := validType().MatchString(e.GetType()) && validPlace().MatchString(e.GetPlace())
	return isNamed && IsID(e.GetId()) && e.GetCount() > 0
}

// Describe returns a phrase such as "KeyError at views.py:12 in show".
func Describe(e *donav1.UncaughtError) string { return e.GetType() + " at " + e.GetPlace() }

// Difference is the name under which an error can be accepted.
func Difference(e *donav1.UncaughtError) string { return Symptom + ":" + e.GetId() }
