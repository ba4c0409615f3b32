package rules

import (
	"net/http"
	"slices"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
)

// IsNewlyBroken ignores what is broken on stable too, and the directories from which stable serves
// nothing, because a server in front of both variants may serve those.
func IsNewlyBroken(f fetch.File, stable, canary []fetch.File) bool {
	if !f.IsBroken() {
		return false
	}
	if f.Status != 0 { // a long poll that timed out on stable excuses no error status
		stable = slices.DeleteFunc(slices.Clone(stable), func(other fetch.File) bool { return other.Kind == browser.Data && other.Status == 0 })
	}
	onRoute := func(other fetch.File) bool { return other.Route == f.Route }
	_, brokenBefore := fetch.Tally(stable, onRoute)
	_, brokenAfter := fetch.Tally(canary, onRoute)
	served, notServed := fetch.Tally(stable, func(other fetch.File) bool {
		return discover.TopDirectory(other.Route) == discover.TopDirectory(f.Route)
	})
	return brokenAfter > brokenBefore && (served > 0 || notServed == 0)
}

// isRequired reports whether a page needs a file. It always needs its own code. Other requests are
// often optional, so they count only if they replace one that worked.
func isRequired(f fetch.File, stable, canary []fetch.File) bool {
	working := func(matches func(fetch.File) bool) (before, after int) {
		before, _ = fetch.Tally(stable, matches)
		after, _ = fetch.Tally(canary, matches)
		return before, after
	}
	routeBefore, routeAfter := working(func(other fetch.File) bool { return other.Route == f.Route })
	kindBefore, kindAfter := working(func(other fetch.File) bool { return other.Kind == f.Kind })
	isCode := f.Kind == browser.Script || f.Kind == browser.StyleSheet
	switch {
	case routeAfter < routeBefore:
		return true
	case f.Kind == browser.Image, f.Kind == browser.Font, f.Problem == browser.NoRules:
		return kindAfter == 0 && kindBefore > 0
	case f.Foreign:
	case isCode, f.Problem == fetch.OnOwnMachine, f.Status >= http.StatusInternalServerError:
		return true
	case classify.Status(f.Status) == classify.Denied: // such as a query for the current user
		return false
	}
	return kindAfter < kindBefore
}

// lostFile returns the loss for the first file that only the canary fails to provide.
func lostFile(stable, canary []fetch.File, isKnown func(fetch.File) bool) *Loss {
	at := slices.IndexFunc(canary, func(f fetch.File) bool {
		return IsNewlyBroken(f, stable, canary) && !isKnown(f) && isRequired(f, stable, canary)
	})
	if at < 0 {
		return nil
	}
	return &Loss{Symptom: comparison.LostAsset, What: canary[at].Describe()}
}
