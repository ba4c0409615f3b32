package comparison

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/shape"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var (
	methodName  = regexp.MustCompile(`^([A-Z][A-Z-]* )?$`)
	privatePath = regexp.MustCompile(`^/#[0-9a-f]{8}$`)
	queryHash   = regexp.MustCompile(`^(\?#[0-9a-f]{8})?$`)
	// parameter matches a segment in the syntax of a web framework's routes.
	parameter = regexp.MustCompile(`^(:.+|\{.+\}|\[.+\]|<.+>)$`)
)

// CheckEntry validates an entry of an accept list. It outlasts a release, so it must not cover the
// whole service, and must be spelled so that it can match.
func CheckEntry(entry string) error {
	symptom, page, _ := strings.Cut(entry, ":")
	if err := CheckDifference(symptom); err != nil {
		if classify.IsOwn(entry) {
			return fmt.Errorf("%w; the failure of your own check can be accepted only for one version, with dona rollout accept", err)
		}
		return err
	}
	if symptom == classify.ChangedField {
		page, _ = classify.SplitField(page)
	}
	route, query := classify.SplitPage(page)
	method, rest, hasPath := strings.Cut(route, "/")
	path, isPrefix := strings.CutSuffix("/"+rest, classify.AnyBelow)
	switch {
	case !hasPath, path == "", !methodName.MatchString(method):
		return fmt.Errorf("must name a route or a prefix, such as %q or %q", symptom+":GET /orders/*", symptom+":/docs/**")
	case !queryHash.MatchString(query), strings.Contains(path, "?"):
		return errors.New("must not have a query; name the route, or copy the page's hash from dona rollout report")
	case strings.Contains(path, "**"), isPrefix && strings.HasSuffix(path, "/"):
		return errors.New("can have ** only as the last segment, as in /docs/**")
	}
	isGRPC := method == "" && grpcMethod.MatchString(path)
	if spelled := spellPath(path); spelled != path && !privatePath.MatchString(path) && !isGRPC {
		return fmt.Errorf("matches no route: write the path as %s, or end a prefix with /**", spelled)
	}
	return CheckDifference(entry)
}

// grpcMethod matches a gRPC service or method, whose name is its route.
var grpcMethod = regexp.MustCompile(`^/([A-Za-z]\w*\.)*[A-Z]\w*(/[A-Za-z]\w*)?$`)

// spellPath returns a path as the name of its route has it.
func spellPath(path string) string {
	segments := strings.Split(path, "/")
	for i, segment := range segments {
		decoded, err := url.PathUnescape(segment)
		if err != nil {
			decoded = segment
		}
		spelled := strings.TrimPrefix(classify.Route("GET", decoded), "GET /")
		switch {
		case segment == "*"+classify.StaticExtension(segment):
		case parameter.MatchString(segment):
			segments[i] = "*"
		default:
			segments[i] = spelled
		}
	}
	return strings.Join(segments, "/")
}

// Differences names the routes that look worse on the canary and are not accepted. A rollback
// comes at the first proof, so this includes routes for which there is none yet.
func Differences(c *donav1.Comparison) (names []string) {
	for _, t := range c.GetRoutes() {
		for s := range classify.None {
			if routeChanged(t, s) || examine(c, t, s).concern >= Likely {
				names = append(names, difference(s, t.GetRoute()))
			}
		}
	}
	for _, f := range c.GetFailedRoutes() {
		name := f.GetSymptom() + ":" + f.GetRoute()
		if f.GetClients() > 0 && oftenIntended(f.GetSymptom()) && !classify.Covers(names, name) {
			names = append(names, name)
		}
	}
	for _, route := range c.GetSuspectedRoutes() {
		for _, change := range route.GetShapes() {
			if name := shape.Difference(change, route.GetRoute()); !classify.Covers(names, name) {
				names = append(names, name)
			}
		}
	}
	return classify.Uncovered(c.GetAccepted(), names)
}

// routeChanged reports whether the canary appears to have removed, protected or moved a route.
func routeChanged(t *donav1.ComparedTraffic, s classify.Symptom) bool {
	affected := find(t.GetCanary(), s).GetRequests()
	always := affected > 0 && affected == t.GetCanary().GetRequests()
	neverOnStable := t.GetStable().GetRequests() > 0 && find(t.GetStable(), s) == nil
	return always && neverOnStable && oftenIntended(s.String())
}

// oftenIntended reports whether a symptom is that of a removed, protected or moved page.
func oftenIntended(symptom string) bool {
	return slices.Contains([]string{classify.NotFound.String(), classify.Denied.String(), classify.Redirect.String()}, symptom)
}

// Entries returns the differences that an accept list can have.
func Entries(differences []string) []string {
	return slices.DeleteFunc(slices.Clone(differences), func(name string) bool { return CheckEntry(name) != nil })
}

// Reported returns the differences in a status, which may be nil. Only a rollback fills the list.
func Reported(st *donav1.RolloutStatus) []string {
	if len(st.GetDifferences()) == 0 && st.GetDifference() != "" {
		return []string{st.GetDifference()}
	}
	return st.GetDifferences()
}
