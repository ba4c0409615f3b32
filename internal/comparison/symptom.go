package comparison

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/routename"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Symptom is what was wrong or unusual about a response. The most severe comes first.
type Symptom uint8

// The symptoms. Stored counters are in this order, up to Slow.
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

// symptoms has, for each symptom, the smallest increase in the rate that matters: for the
// service over the whole rollout, and for a part of that traffic, such as one route.
var symptoms = [None]struct {
	name               string
	margin, partMargin float64
}{
	Failure:      {"failure", 0.005, 0.05},
	NotFound:     {"not-found", 0.01, 0.1},
	ClientError:  {"client-error", 0.01, 0.1},
	Denied:       {"denied", 0.01, 0.1},
	RedirectLoop: {"redirect-loop", 0.01, 0.1},
	Redirect:     {"redirect", 0.05, 0.25},
	Empty:        {"empty", 0.02, 0.25},
	GraphQLError: {"graphql-error", 0.01, 0.1},
	Slow:         {"slow", 0.1, 0.25},
}

func (s Symptom) String() string { return symptoms[s].name }

// SymptomOf classifies a call by its response. Whether it was slow depends on other calls.
func SymptomOf(call *donav1.CallOutcome, failed bool) Symptom {
	code, sample := call.GetCode(), call.GetSample()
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
	switch code {
	case "404", "410", "NotFound":
		return NotFound
	case "401", "403", "Unauthenticated", "PermissionDenied":
		return Denied
	case "301", "302", "303", "307", "308":
		return Redirect
	case "InvalidArgument", "AlreadyExists", "ResourceExhausted", "FailedPrecondition", "Aborted", "OutOfRange":
		return ClientError
	}
	if len(code) == 3 && code[0] == '4' {
		return ClientError
	}
	return None
}

// difference names a symptom of a route, or of the whole service if route is empty.
func difference(s Symptom, route string) string {
	if route == "" {
		return s.String()
	}
	return s.String() + ":" + route
}

// Migration is a difference without a symptom. Accepting it turns off the standby trial for a
// release, because the previous version does not suit the migrated data.
const Migration = "migration"

// Only a rehearsal finds these differences.
const (
	LostMediaType = "media-type"
	LostAsset     = "asset"
	LostCORS      = "cors"
)

// CheckDifference validates SYMPTOM or SYMPTOM:ROUTE.
func CheckDifference(text string) error {
	var names []string
	for s := range None {
		names = append(names, s.String())
	}
	names = append(names, LostMediaType, LostAsset, LostCORS)
	name, route, hasRoute := strings.Cut(text, ":")
	if !slices.Contains(names, name) {
		return fmt.Errorf("must be SYMPTOM or SYMPTOM:ROUTE, with one of the symptoms %s", strings.Join(names, ", "))
	}
	method, path, _ := strings.Cut(route, " ")
	grpc := path == "" && strings.HasPrefix(route, "/") && strings.Count(route, "/") == 2
	if hasRoute && (len(route) > routename.MaxLen || !grpc && (!strings.HasPrefix(path, "/") || method != strings.ToUpper(method))) {
		return fmt.Errorf("must name a route as dona rollout report does, such as %q", name+":GET /orders/*")
	}
	return nil
}

// Covers reports whether a list of accepted differences includes one.
func Covers(accepted []string, difference string) bool {
	symptom, _, _ := strings.Cut(difference, ":")
	return slices.Contains(accepted, symptom) || slices.Contains(accepted, difference)
}
