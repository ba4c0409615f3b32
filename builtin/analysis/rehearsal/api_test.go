package rehearsal

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// withToken compares an API whose listed paths require a header.
func withToken(stable, canary http.HandlerFunc, paths ...string) *trial {
	private := func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		outage(401, func() bool { return r.Header.Get("Authorization") == "" })(w, r, next)
	}
	tr := comparisonOf(site{"/private": stable}.with(private), site{"/private": canary}.with(private))
	tr.input.Login, tr.input.LoginPaths = &donav1.ExploreLogin{Header: "Authorization"}, append(paths, "/private")
	return tr
}

func TestAPIBehindAToken(t *testing.T) {
	withEditor := func(api http.HandlerFunc) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			if strings.Contains(r.Header.Get("Accept"), "text/html") {
				document("Query editor")(w, r)
			} else {
				api(w, r)
			}
		}
	}
	data := respond(jsonType, `{"data":{"now":1}}`)
	expect(t, withToken(withEditor(data), withEditor(status(500))).run(t), breach, "fails with status 500", "failure:GET /private")
	expect(t, withToken(data, respond(jsonType, `{"data":null,"errors":[{}]}`)).run(t), breach, "GraphQL errors", "graphql-error:GET /private")
	slow := site{"": data}.with(slowly(800 * time.Millisecond))[""]
	expect(t, withToken(data, slow).run(t), breach, `median of 800ms for GET /private \(logged in\)`, "slow")
	expect(t, withToken(slow, slow).run(t), pass, "no difference")
}

func TestPrivatePagesAreNamedButNotQuoted(t *testing.T) {
	tr := withToken(document("confidential"+filler+linksTo("/private/confidential")), document(filler[:350]))
	expect(t, tr.run(t), pass, `note: GET /private \(logged in\) on v2 shows 355 bytes of text in place of 1021`)
	if all := fmt.Sprint(*tr.result, tr.requested(nil)); strings.Contains(all, "confidential") || len(tr.result.Changed) != 1 {
		t.Errorf("got %s", all)
	}

	failsOnce := func(w http.ResponseWriter, r *http.Request) {
		outage(500, func() bool { return r.URL.Query().Get("view") == "task" })(w, r, document("Board"))
	}
	tr = withToken(document("Board"), failsOnce, "/private?view=board", "/private?view=task&key=abc")
	expect(t, tr.run(t), breach, `^GET /private\?view=task&key=\* \(logged in\) on v2 fails with status 500`, "failure:GET /private")
}

func TestAdviceForAPIs(t *testing.T) {
	denies := site{"*": status(401)}
	expect(t, (&trial{stable: denies, canary: denies}).run(t), pass, "returns 401; set explore_login")

	http2 := site{"*": func(w http.ResponseWriter, _ *http.Request) {
		if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
			_, _ = conn.Write([]byte("\x00\x00\x00\x04\x00\x00\x00\x00\x00")) // a SETTINGS frame
			_ = conn.Close()
		}
	}}
	tr := &trial{stable: http2, canary: http2, unnamed: true}
	expect(t, tr.run(t), pass, "does not speak HTTP/1.1")
	if tr.took > 5*time.Second {
		t.Errorf("took %s of virtual time", tr.took)
	}
}

func TestRequestsHaveABrowsersHeaders(t *testing.T) {
	strict := manual(chapterWith(site{"/s": document("Results")}, "/s?q=a b")).with(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		outage(500, func() bool { return r.Header.Get("Origin") != "" || r.Header.Get("Sec-Fetch-Mode") == "" })(w, r, next)
	})
	expect(t, rolloutOf(strict, strict).run(t), pass, "compared 16 of 16 known pages")

	reflects := site{"/api/items": func(w http.ResponseWriter, r *http.Request) {
		respond(jsonType, `{"results":[1]}`, "Access-Control-Allow-Origin", r.Header.Get("Origin"))(w, r)
	}}
	expect(t, rolloutOf(nil, reflects).run(t), pass, "no difference")
	expect(t, rolloutOf(reflects, site{"/api/items": respond(jsonType, `{"results":[1]}`)}).run(t), breach, "lacks the header", "cors:GET /api/items")
}
