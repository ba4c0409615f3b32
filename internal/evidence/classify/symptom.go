// Package classify defines what a response means, and which route and page it belongs to. The
// rehearsal, second opinions, the compare gate and its baseline all use these definitions.
package classify

import (
	"net/http"
	"slices"
	"strconv"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Symptom is what was wrong or unusual about a response. The most severe comes first.
type Symptom uint8

// The symptoms. Their numbers are a stored format, also those of Slow and None: the logs and tables of
// package judge and the windows of package callcounts contain them. No constant can be inserted or
// appended; see "Add a symptom" in docs/contributing/architecture.md.
const (
	Failure Symptom = iota
	NotFound
	ClientError
	Denied
	RedirectLoop
	Redirect
	Empty
	GraphQLError
	Slow
	// None is a normal response. It is also the number of symptoms.
	None
)

var symptomNames = [...]string{
	Failure: "failure", NotFound: "not-found", ClientError: "client-error", Denied: "denied", RedirectLoop: "redirect-loop",
	Redirect: "redirect", Empty: "empty", GraphQLError: "graphql-error", Slow: "slow", None: "none",
}

func (s Symptom) String() string { return symptomNames[s] }

// ParseSymptom returns None for an unknown name.
func ParseSymptom(name string) Symptom {
	if at := slices.Index(symptomNames[:], name); at >= 0 {
		return Symptom(at)
	}
	return None
}

// Status classifies an HTTP status. Whether a Redirect is a fault depends on [KindOfRedirect].
func Status(status int) Symptom {
	switch status {
	case http.StatusNotFound, http.StatusGone:
		return NotFound
	case http.StatusUnauthorized, http.StatusForbidden:
		return Denied
	case http.StatusMovedPermanently, http.StatusFound, http.StatusSeeOther, http.StatusTemporaryRedirect, http.StatusPermanentRedirect:
		return Redirect
	}
	switch {
	case status >= http.StatusInternalServerError:
		return Failure
	case status >= http.StatusBadRequest:
		return ClientError
	}
	return None
}

// ExplicitStatus is Status with a rollout's success_statuses and failure_statuses.
func ExplicitStatus(status int, success, failure []uint32) Symptom {
	switch {
	case slices.Contains(success, uint32(status)):
		return None
	case slices.Contains(failure, uint32(status)):
		return Failure
	}
	return Status(status)
}

// Abandoned is the code of a sample whose client gave up before any response.
const Abandoned = "abandoned"

// MinHang is the shortest wait for which a single abandoned request can count as a failure. Clients
// cancel sooner for reasons of their own, which only the rates of both versions tell apart.
const MinHang = time.Second

// Code classifies a reported HTTP status, or a gRPC code that does not count as a failure.
func Code(code string) Symptom {
	switch code {
	case "NotFound":
		return NotFound
	case "Unauthenticated", "PermissionDenied":
		return Denied
	case "InvalidArgument", "AlreadyExists", "ResourceExhausted", "FailedPrecondition", "Aborted", "OutOfRange":
		return ClientError
	}
	if len(code) != len("200") {
		return None
	}
	status, _ := strconv.Atoi(code) // 0 has no symptom
	return Status(status)
}

// Call classifies a reported call. The caller and the rollout's settings decide whether it failed.
// Whether it was slow depends on other calls.
func Call(call *donav1.CallOutcome, failed bool) Symptom {
	sample := call.GetSample()
	switch {
	case failed:
		return Failure
	case sample.GetForeignAsset():
		return None
	case sample.GetMissing():
		return NotFound
	case sample.GetGraphqlErrors():
		return GraphQLError
	case sample.GetRedirectLoop():
		return RedirectLoop
	case sample.GetEmpty():
		return Empty
	}
	if s := Code(call.GetCode()); s != Failure {
		return s
	}
	return None
}

// A response is slow if it takes slowFactor times the usual median, and at least SlowFloor longer.
const (
	slowFactor = 3
	SlowFloor  = 25 * time.Millisecond
)

// IsSlow compares a latency with the usual one. It is false if the median is unknown (0).
func IsSlow(latency, median time.Duration) bool {
	return median > 0 && latency > max(slowFactor*median, median+SlowFloor)
}

// Predicate describes a symptom with its status or gRPC code, as in "returned 404".
func Predicate(s Symptom, code string) string {
	switch {
	case s == Slow:
		return "was slow"
	case s == Empty:
		return "returned an empty response"
	case s == GraphQLError:
		return "returned GraphQL errors"
	case s == NotFound && code == "200":
		return "returned HTML instead of a script or style sheet"
	case s == RedirectLoop:
		return "redirected to itself"
	case s == Redirect:
		return "redirected"
	case s == Failure && code == Abandoned:
		return "failed (the caller gave up waiting)"
	case s == Failure && code == "":
		return "failed"
	case s == Failure:
		return "failed (" + code + ")"
	case code == "":
		return "returned " + s.String()
	}
	return "returned " + code
}
