package classify

import (
	"net/url"
	"regexp"
	"strings"
	"sync"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// An application may select its handler by something that Query leaves out. That has a hash of its
// own, so that a difference that was accepted for a page covers all of its handlers.

var (
	handlerName   = regexp.MustCompile(`^[A-Za-z][A-Za-z_./:-]*$`)
	operationName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z_]\w{0,63}$`) })
)

// Handler returns a hash of the parameters that start with an underscore and have a word as their
// value, such as _action=save. It is 0 if there are none.
func Handler(rawQuery string) (hash uint32) {
	for parameter := range strings.SplitSeq(rawQuery[:min(len(rawQuery), maxQueryLen)], "&") {
		key, value, _ := strings.Cut(parameter, "=")
		if !strings.HasPrefix(key, "_") || key == "_rsc" { // its random values are often only letters
			continue
		}
		value, err := url.QueryUnescape(value)
		if err == nil && handlerName.MatchString(value) && !isID(value) {
			hash += Hash(key + "=" + value)
		}
	}
	return hash
}

// OperationName returns the name of a GraphQL operation, or "" if it is invalid or too long.
func OperationName(name string) string {
	if !operationName().MatchString(name) {
		return ""
	}
	return name
}

// SampleQuery returns the hash that tells a sample's page from the others of its route, or 0.
func SampleQuery(s *donav1.CallSample) uint32 { return s.GetQuery() + s.GetHandler() }

// CoversSample reports whether a symptom is accepted for a sample's page, with or without its handler.
func CoversSample(accepted []string, symptom Symptom, s *donav1.CallSample) bool {
	if len(accepted) == 0 {
		return false
	}
	covers := func(query uint32) bool {
		return Covers(accepted, symptom.String()+":"+ExactPage(s.GetRoute(), query))
	}
	return covers(s.GetQuery()) || s.GetHandler() != 0 && covers(SampleQuery(s))
}
