package rehearsal

import (
	"fmt"
	"net/http"
	"slices"
	"testing"

	"github.com/dodona-project/dodona/internal/spec/rehearse"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

func TestManyDifferencesBecomeAPrefix(t *testing.T) {
	before, after := site{}, site{"/account": status(401)}
	paths := []string{"/account", "/docs/new"}
	for letter := 'a'; letter <= 'a'+maxNamed; letter++ {
		paths = append(paths, fmt.Sprintf("/docs/old/%c", letter))
	}
	for _, path := range paths {
		before[path] = shop(nil)["/"]
	}
	found := func() []string {
		reply := (&trial{stable: shop(before), canary: shop(after), morePages: paths}).run(t)
		return slices.Sorted(slices.Values(rehearse.AcceptEntries(reply.Evidence)))
	}
	after["/docs/new"] = before["/docs/new"]
	if got, want := found(), []string{"denied:GET /account", "not-found:GET /docs/old/**"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	paths = append(paths, "/docs/old/kept")
	before["/docs/old/kept"], after["/docs/old/kept"] = before["/docs/new"], before["/docs/new"]
	if got := found(); len(got) != maxNamed+2 {
		t.Errorf("with a page that still works: got %q", got)
	}
}

func TestEmptyAcceptsNoOtherSymptom(t *testing.T) {
	const page = "/docs/a"
	refreshTo := func(target string) http.HandlerFunc {
		return respond("text/html", `<meta http-equiv=refresh content="0;url=`+target+`">`)
	}
	form := respond("text/html", "<form method=post><input name=user><input type=password></form>")
	for name, c := range map[string]struct {
		stable, canary site
		symptom        string
	}{
		"login form":                {nil, site{page: redirect("/members"), "/members": form}, "redirect"},
		"refresh to a missing page": {nil, site{page: refreshTo("/typo")}, "not-found"},
		"refresh to a login page":   {nil, site{page: refreshTo("/login"), "/login": form}, "redirect"},
		"refresh to a denied page":  {nil, site{page: refreshTo("/members"), "/members": status(403)}, "denied"},
		"missing page":              {nil, site{page: nil}, "not-found"},
		"redirect to a login page":  {nil, site{page: redirect("/login"), "/login": form}, "redirect"},
		"refresh to a server error": {nil, site{page: refreshTo("/members"), "/members": status(500)}, "failure"},
		"lost target of a refresh":  {site{page: refreshTo("/members"), "/members": document(filler)}, site{page: refreshTo("/members")}, "not-found"},
	} {
		inBothModes(t, name, func(t *testing.T, newTrial func(stable, canary site) *trial) {
			run := func(accepted string) *pluginv1.EvaluateReply {
				tr := newTrial(c.stable, c.canary)
				tr.input.Accepted = []string{accepted}
				return tr.run(t)
			}
			difference := c.symptom + ":GET " + page
			expect(t, run(difference), pass, "no difference")
			expect(t, run("empty:GET "+page), breach, "", difference)
		})
	}
}
