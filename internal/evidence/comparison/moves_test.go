package comparison

import (
	"testing"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// recordDraws has eight people, who make four requests in each draw. The last is redirected, as
// after saving a form. redirected decides about the first.
func recordDraws(site, draws int, redirected func(person int, wasOnCanary, onCanary bool) bool, accepted ...string) Recorder {
	r := NewRecorder(accepted)
	var wasOnCanary [8]bool
	for draw := range draws {
		for person := range wasOnCanary {
			normal := visit(100*site+person, draw, FullShare/2)
			redirect := normal
			redirect.Symptom, redirect.Code = classify.Redirect, "302"
			first := normal
			if redirected(person, wasOnCanary[person], normal.Canary) {
				first = redirect
			}
			r.Add([]Call{first, normal, normal, redirect}, start)
			wasOnCanary[person] = normal.Canary
		}
	}
	return r
}

func TestLostSessions(t *testing.T) {
	loggedOut := func(_ int, was, is bool) bool { return was != is }
	expectDetail(t, recordDraws(0, 6, loggedOut), donav1.Verdict_VERDICT_BREACH,
		`^the service redirected for \d+ of \d+ first requests after a visitor moved between v1 and v2, and 0 of \d+ after a visitor stayed`)
	expectDetail(t, recordDraws(0, 6, loggedOut, "redirect"), donav1.Verdict_VERDICT_PASS, "not compared: redirect")
	if a := Assess(recordDraws(0, 1, loggedOut).Summary(start), 50, "v1"); a.Concern != Possible || !a.Recurring {
		t.Errorf("the first draw must ask for another: %+v", a)
	}
}

func TestSymptomsThatMovesDoNotCause(t *testing.T) {
	for name, redirected := range map[string]func(int, bool, bool) bool{
		"some people are never logged in": func(person int, _, _ bool) bool { return person < 3 },
		"the canary repairs the login":    func(_ int, _, onCanary bool) bool { return !onCanary },
	} {
		for site := range 50 {
			if f := lostSessions(recordDraws(site, 20, redirected).Summary(start)); f.concern > Possible {
				t.Errorf("%s, site %d: %s", name, site, f.describeMoves("v2", "v1"))
			}
		}
	}
}

// Every visit begins with a redirect, and the page that is open keeps sending requests.
func TestOpenPagesDoNotCountAsStaying(t *testing.T) {
	r := NewRecorder(nil)
	var wasOnCanary [8]bool
	for draw := range 20 {
		for person := range wasOnCanary {
			poll, first := visit(person, draw, FullShare/2), visit(person, draw, FullShare/2)
			poll.Sample.OpenPage, poll.Pinned = true, poll.Canary != wasOnCanary[person]
			first.Symptom, first.Code = classify.Redirect, "302"
			r.Add([]Call{poll, first}, start)
			wasOnCanary[person] = first.Canary
		}
	}
	if f := lostSessions(r.Summary(start)); f.concern >= Possible {
		t.Error(f.describeMoves("v2", "v1"))
	}
}

func TestEachAssignmentCountsOnce(t *testing.T) {
	r := NewRecorder(nil)
	withoutCookie := visit(2, 0, 5000)
	withoutCookie.Sample.Source = 1
	form := visit(3, 0, 5000)
	form.Route, form.Symptom = "POST /save", classify.Redirect
	early, late := visit(1, 0, 5000), visit(1, 1, 5000)
	r.Add([]Call{early, early, late, early, late, withoutCookie, form}, start)
	if c := r.Summary(start); requestsOf(c.AfterStable)+requestsOf(c.AfterCanary) != 2 {
		t.Errorf("want two assignments, got %v and %v", c.AfterStable, c.AfterCanary)
	}
}
