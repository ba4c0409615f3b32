package routetest

import (
	"slices"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var (
	now        = time.Unix(1e9, 0)
	save, form = Page{Route: "POST /save"}, Page{Route: "GET /edit"}
)

func deniedSave() (Failure, *donav1.RouteTest) {
	return Failure{Client: 1, Variant: "v2", Page: save, Referrer: form, Symptom: classify.Denied, Status: 403, Returning: true, At: now},
		&donav1.RouteTest{Variant: "v2", Route: classify.Hash(save.Route), Symptom: "denied", UntilUnix: now.Unix() + 600, OnlyReturning: true}
}

func TestOnlyAMatchingFailureMovesARetry(t *testing.T) {
	for name, edit := range map[string]func(*Failure, *donav1.RouteTest){
		"another client":  func(f *Failure, _ *donav1.RouteTest) { f.Client = 2 },
		"a new client":    func(f *Failure, _ *donav1.RouteTest) { f.Returning = false },
		"long ago":        func(f *Failure, _ *donav1.RouteTest) { f.At = now.Add(-6 * time.Minute) },
		"already copied":  func(f *Failure, _ *donav1.RouteTest) { f.Retried = true },
		"another symptom": func(_ *Failure, t *donav1.RouteTest) { t.Symptom = "failure" },
		"another route":   func(_ *Failure, t *donav1.RouteTest) { t.Route++ },
		"another page":    func(_ *Failure, t *donav1.RouteTest) { t.Query = 7 },
		"another variant": func(_ *Failure, t *donav1.RouteTest) { t.Variant = "v3" },
		"time is up":      func(_ *Failure, t *donav1.RouteTest) { t.UntilUnix = now.Unix() },
		"accepted":        func(_ *Failure, t *donav1.RouteTest) { t.Accepted = []string{"denied:/save"} },
	} {
		var all Failures
		failure, test := deniedSave()
		edit(&failure, test)
		all.Note(failure)
		if got, _ := all.Take([]*donav1.RouteTest{test}, 1, "v2", save, now); got != nil {
			t.Errorf("%s: the retry was moved", name)
		}
	}
}

func TestFailureMovesItsFormAndItsRetryOnce(t *testing.T) {
	var all Failures
	failure, test := deniedSave()
	all.Note(failure)
	var moved []bool
	for _, page := range []Page{{Route: "GET /"}, form, form, save, save} {
		got, _ := all.Take([]*donav1.RouteTest{test}, 1, "v2", page, now)
		moved = append(moved, got != nil)
	}
	if want := []bool{false, true, false, true, false}; !slices.Equal(moved, want) {
		t.Errorf("got %v, want %v", moved, want)
	}
}

func TestTestStopsWhenTheOldVersionFailsToo(t *testing.T) {
	var all Failures
	failure, test := deniedSave()
	for i, failed := range []bool{true, false, true, true} {
		all.NoteResult(test, failed, now)
		if running := all.TestOf([]*donav1.RouteTest{test}, failure) != nil; running != (i < 3) {
			t.Errorf("after result %d, the test runs: %t", i, running)
		}
	}
}

func TestRouteIsNamedOnceDespiteAScanner(t *testing.T) {
	var all Failures
	failure, test := deniedSave()
	all.Note(failure)
	for query := range uint32(2 * maxFailures) {
		all.Note(Failure{Client: 2, Variant: "v2", Page: Page{Query: query}})
	}
	first, second := all.NewlyNamed([]uint32{test.Route}), all.NewlyNamed([]uint32{test.Route})
	if !slices.Equal(first, []string{save.Route}) || len(second) > 0 {
		t.Errorf("got %q, and then %q", first, second)
	}
}
