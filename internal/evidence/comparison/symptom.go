package comparison

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/uncaught"
)

// margins has, for each symptom, the smallest increase in the rate that matters: for the
// service over the whole rollout, and for a part of that traffic, such as one route.
var margins = [classify.None]struct{ service, part float64 }{
	classify.Failure:      {0.005, 0.05},
	classify.NotFound:     {0.01, 0.1},
	classify.ClientError:  {0.01, 0.1},
	classify.Denied:       {0.01, 0.1},
	classify.RedirectLoop: {0.01, 0.1},
	classify.Redirect:     {0.05, 0.25},
	classify.Empty:        {0.02, 0.25},
	classify.GraphQLError: {0.01, 0.1},
	classify.Slow:         {0.1, 0.25},
}

// difference names a symptom of a route, or of the whole service if route is empty.
func difference(s classify.Symptom, route string) string {
	if route == "" {
		return s.String()
	}
	return s.String() + ":" + route
}

// Migration is a difference without a symptom. Accepting it bars the replaced versions from all
// requests, because they do not suit the migrated data.
const Migration = "migration"

// The rates do not include these differences.
const (
	LostMediaType = classify.ChangedKind
	LostAsset     = "asset"
	LostCORS      = "cors"
	NewException  = "exception"
	Exposed       = "exposed" // a path no longer requires credentials
)

// CheckAcceptable validates a difference that can be accepted for one version: a built-in or an own one.
func CheckAcceptable(text string) error {
	if classify.IsOwn(text) {
		return nil
	}
	err := CheckDifference(text)
	if err != nil && strings.HasPrefix(text, "check") {
		return fmt.Errorf("%w; or check:CHECK:NAME, as dona rollout report shows it", err)
	}
	return err
}

// CheckDifference validates SYMPTOM or SYMPTOM:ROUTE. A changed shape may have a field after its route.
func CheckDifference(text string) error {
	var names []string
	for s := range classify.None {
		names = append(names, s.String())
	}
	names = append(names, LostMediaType, LostAsset, LostCORS, NewException, classify.ChangedField, Exposed, uncaught.Symptom)
	name, route, hasRoute := strings.Cut(text, ":")
	if !slices.Contains(names, name) {
		return fmt.Errorf("must be SYMPTOM or SYMPTOM:ROUTE, with one of the symptoms %s", strings.Join(names, ", "))
	}
	if name == uncaught.Symptom && hasRoute {
		if !uncaught.IsID(route) {
			return fmt.Errorf("must have the ID from the error's warning, such as %q", name+":1a2b3c4d")
		}
		return nil
	}
	if page, field := classify.SplitField(route); name == classify.ChangedField && field != "" {
		if !classify.IsField(field) {
			return fmt.Errorf("must name one field after the route, such as %q", name+":GET /orders items[].price")
		}
		route = page
	}
	method, path, _ := strings.Cut(route, " ")
	anyMethod := path == "" && strings.HasPrefix(route, "/")
	hasMethod := strings.HasPrefix(path, "/") && method == strings.ToUpper(method)
	valid := len(route) <= classify.MaxRouteLen+len(classify.Page("", 1)) && (anyMethod || hasMethod)
	if hasRoute && !valid {
		return fmt.Errorf("must name a route as dona rollout report does, such as %q", name+":GET /orders/*")
	}
	return nil
}
