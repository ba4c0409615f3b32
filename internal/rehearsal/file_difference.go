package rehearsal

import (
	"net/http"
	"slices"

	"github.com/dodona-project/dodona/internal/browser"
	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/comparison"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
)

// isNewlyBroken ignores what is broken on stable too, and the directories from which stable serves
// nothing, because a server in front of both variants may serve those.
func isNewlyBroken(f file, stable, canary []file) bool {
	if !f.isBroken() {
		return false
	}
	if f.Status != 0 { // a long poll that timed out on stable excuses no error status
		stable = slices.DeleteFunc(slices.Clone(stable), func(other file) bool { return other.Kind == browser.Data && other.Status == 0 })
	}
	onRoute := func(other file) bool { return other.route == f.route }
	_, brokenBefore := tally(stable, onRoute)
	_, brokenAfter := tally(canary, onRoute)
	served, notServed := tally(stable, func(other file) bool { return discover.TopDirectory(other.route) == discover.TopDirectory(f.route) })
	return brokenAfter > brokenBefore && (served > 0 || notServed == 0)
}

// isRequired reports whether a page needs a file. It always needs its own code. Other requests are
// often optional, so they count only if they replace one that worked.
func isRequired(f file, stable, canary []file) bool {
	working := func(matches func(file) bool) (before, after int) {
		before, _ = tally(stable, matches)
		after, _ = tally(canary, matches)
		return before, after
	}
	routeBefore, routeAfter := working(func(other file) bool { return other.route == f.route })
	kindBefore, kindAfter := working(func(other file) bool { return other.Kind == f.Kind })
	isCode := f.Kind == browser.Script || f.Kind == browser.StyleSheet
	switch {
	case routeAfter < routeBefore:
		return true
	case f.Kind == browser.Image, f.Kind == browser.Font, f.Problem == browser.NoRules:
		return kindAfter == 0 && kindBefore > 0
	case f.foreign:
	case isCode, f.Problem == onOwnMachine, f.Status >= http.StatusInternalServerError:
		return true
	case classify.Status(f.Status) == classify.Denied: // such as a query for the current user
		return false
	}
	return kindAfter < kindBefore
}

// lostFile returns the loss for the first file that only the canary fails to provide.
func lostFile(stable, canary []file, knownFaults map[string]bool) *loss {
	at := slices.IndexFunc(canary, func(f file) bool {
		return isNewlyBroken(f, stable, canary) && !knownFaults[f.key()] && isRequired(f, stable, canary)
	})
	if at < 0 {
		return nil
	}
	return &loss{symptom: comparison.LostAsset, what: canary[at].describe()}
}

func lostImages(stable, canary *view) *loss {
	return lostFile(stable.loaded.images, canary.loaded.images, nil)
}
