package rehearsal

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser/browsertest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

var loginForm = document("<form method=post><input name=user><input name=password type=password></form>")

func TestEndedSessionNeverPasses(t *testing.T) {
	orders := document(filler)
	for name, c := range map[string]struct {
		canary, loggedOut http.HandlerFunc
		detail, symptom   string
	}{
		"denied":       {status(403), status(403), "rejects the test account, and has ended the session; it worked until then on v1", "denied"},
		"sent to form": {redirect("/welcome"), redirect("/welcome"), "redirects elsewhere, and has ended the session", "redirect"},
		"served":       {orders, status(401), "ends the session of the test account", "denied"},
	} {
		inBothModes(t, name, func(t *testing.T, newTrial func(stable, canary site) *trial) {
			var ended atomic.Bool
			stable := func(w http.ResponseWriter, r *http.Request) {
				map[bool]http.HandlerFunc{false: orders, true: c.loggedOut}[ended.Load()](w, r)
			}
			canary := func(w http.ResponseWriter, r *http.Request) {
				ended.Store(true)
				c.canary(w, r)
			}
			tr := newTrial(site{"/orders": stable, "/welcome": loginForm}, site{"/orders": canary, "/welcome": loginForm})
			tr.input.Login, tr.input.LoginPaths = &donav1.ExploreLogin{Header: "Cookie"}, []string{"/orders"}
			expect(t, tr.run(t), breach, c.detail, c.symptom+":GET /orders")
		})
	}
}

func TestSecretThatIsValidOnceIsNoDifference(t *testing.T) {
	once := site{"": document(filler)}.with(outage(401, requestsBetween(1, 1e6)))[""]
	expect(t, withToken(once, once).run(t), pass, "explore_login failed, because v1 rejects the account")
}

func TestErrorMessageBehindALoginIsNotQuoted(t *testing.T) {
	const message = `<div class="error">ERROR: column "confidential" does not exist</div>`
	menu, table := paragraphs("the menu", 5), paragraphs("orders", 5)
	for _, explore := range []string{"", "links"} {
		lost, kept := withToken(document(menu+table), document(menu+message)), withToken(document(menu+table), document(menu+message+table))
		lost.input.Explore, kept.input.Explore = explore, explore
		expect(t, lost.run(t), breach, `^GET /private \(logged in\) on v2 shows a new error message; it works`, "exception:GET /private")
		expect(t, kept.run(t), pass, `; note: GET /private \(logged in\) on v2 shows a new error message($|;)`)
		if all := fmt.Sprint(*lost.result, *kept.result); strings.Contains(all, "confidential") {
			t.Errorf("got %s", all)
		}
	}
}

func TestPageThatLeadsToALoginFormIsNotCompared(t *testing.T) {
	for _, form := range []string{"/", "/welcome"} {
		s := shop(site{"/about": redirect(form), form: loginForm})
		expect(t, (&trial{stable: s, canary: s}).run(t), pass, `1 page could not be compared \(1: login required\)`)
	}
	inPlace := shop(site{"/": loginForm, "/about": loginForm})
	expect(t, (&trial{stable: inPlace, canary: inPlace}).run(t), pass, `1 page could not be compared \(1: login required\)`)
}

func TestEachRepresentationIsCompared(t *testing.T) {
	negotiates := func(page, data http.HandlerFunc) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			map[bool]http.HandlerFunc{true: page, false: data}[strings.Contains(r.Header.Get("Accept"), "text/html")](w, r)
		}
	}
	page, data := document(filler), respond(jsonType, `{"total":1}`)
	expect(t, withToken(negotiates(page, data), negotiates(status(500), data)).run(t), breach, "status 500", "failure:GET /private")
	expect(t, withToken(negotiates(page, data), negotiates(page, data)).run(t), pass, "on 16 pages.*16 of 16")
	expect(t, withToken(page, negotiates(page, data)).run(t), pass, "16 of 16")
	expect(t, withToken(data, negotiates(page, data)).run(t), pass, "16 of 16")
}

func TestOriginIsSentWhereItMatters(t *testing.T) {
	byOrigin := func(with, without http.HandlerFunc) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			map[bool]http.HandlerFunc{true: with, false: without}[r.Header.Get("Origin") != ""](w, r)
		}
	}
	data := respond(jsonType, "[1]")
	shared := byOrigin(respond(jsonType, "[1]", "Access-Control-Allow-Origin", "*"), data)
	linked := func(file http.HandlerFunc) site { return chapterWith(site{"/menu.json": file}, "/menu.json") }
	expect(t, comparisonOf(linked(shared), linked(data)).run(t), breach, "lacks the header", "cors:GET /menu.json")

	strict := site{"*": byOrigin(data, status(403))}
	expect(t, (&trial{stable: strict, canary: strict}).run(t), pass, `^no difference on 3 pages in \d+ requests$`)
}

func TestJSONInOtherForms(t *testing.T) {
	expect(t, inspected(respond(jsonType, oldItems), respond(jsonType, "\ufeff"+oldItems)).run(t), pass, `requests$`)
	for mediaType, prefix := range map[string]string{jsonType: "\ufeff", "text/html": ""} {
		expect(t, inspected(respond(mediaType, prefix+oldItems), respond(mediaType, prefix+newItems)).run(t), breach, "customer_id is missing", lostCustomer, lostPrice)
	}
	lines := func(line string) http.HandlerFunc { return respond("application/x-ndjson", line+"\n"+line+"\n") }
	expect(t, inspected(lines(`{"id":1,"name":"a"}`), lines(`{"id":1}`)).run(t), breach, "name is missing", "shape:GET /api/items [].name")
}

func TestLoginWithFurtherFields(t *testing.T) {
	b := browsertest.Start(t)
	t.Parallel()
	const form = `<form method=post><input name=server value=db><input name=username><input name=realm value=shop><input name=password type=password>
		<input name=database><input type=submit value=Login></form>`
	version := func(content string) site {
		return site{"/admin": func(w http.ResponseWriter, r *http.Request) {
			if r.FormValue("server")+r.FormValue("username")+r.FormValue("realm")+r.FormValue("password") == "dbtestershop"+testPassword {
				document(paragraphs("the menu", 5)+content)(w, r)
			} else {
				document(form)(w, r)
			}
		}}
	}
	tr := &trial{stable: version(""), canary: version("<p class=error>confidential"), input: &pluginv1.Rehearsal{Login: &donav1.ExploreLogin{Page: "/admin", User: "tester"}}}
	r := newRun(tr.inBrowser(t, b))
	r.login.compare(t.Context())
	notes := fmt.Sprint(r.ledger.allNotes())
	if r.login.problem != "" || !strings.Contains(notes, "shows a new error message") || strings.Contains(notes, "confidential") {
		t.Errorf("got the problem %q, and the notes %s", r.login.problem, notes)
	}
}
