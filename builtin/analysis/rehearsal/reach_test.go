package rehearsal

import (
	"fmt"
	"net/http"
	"slices"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// tracker is an application whose GETs change data. Its trial records every request.
func tracker() site {
	return shop(site{
		"/":            document(linksTo("/projects", "/invoices/20240017/paid", "/report.pdf")),
		"/projects":    document(linksTo("/projects/1")),
		"/projects/1":  document(linksTo("/tasks/1/done", "/tasks/1/archive")),
		"/robots.txt":  status(404),
		"/sitemap.xml": sitemapOf("urlset", "/posts/3/delete", "/newsletter/unsubscribe?token=abc", "/l?id=3f9a1c7e", "/blog/how-to-delete"),
		"*":            document("Done"),
	})
}

func TestRolloutWithoutPageLimitStaysWithinTwoClicks(t *testing.T) {
	tr := withLinks(tracker(), tracker())
	expect(t, tr.run(t), pass, `compared 5 of 8 known pages, and not 3 pages: over the page limit \(raise explore_pages\)`)
	want := []string{"/", "/about", "/api/items", "/projects", "/projects/1", "/robots.txt"}
	if got := tr.requested(nil); !slices.Equal(got, want) {
		t.Errorf("requested %q, want %q", got, want)
	}
}

func TestActionsInASitemapAreNotRequested(t *testing.T) {
	actions := []string{"/posts/3/delete", "/newsletter/unsubscribe?token=*", "/l?id=*"}
	inBothModes(t, "tracker", func(t *testing.T, newTrial func(stable, canary site) *trial) {
		tr := newTrial(tracker(), tracker())
		expect(t, tr.run(t), pass, "3 pages: "+string(mayAct))
		if got := tr.result.Coverage.Skipped[0].Examples; !slices.Equal(got, actions) {
			t.Errorf("reported %q as untested", got)
		}
		got := tr.requested(func(r *http.Request) bool {
			return slices.Contains([]string{"/posts/3/delete", "/newsletter/unsubscribe", "/l", "/blog/how-to-delete"}, r.URL.Path)
		})
		if !slices.Equal(got, []string{"/blog/how-to-delete"}) {
			t.Errorf("requested %q", got)
		}
	})
}

func TestDirectoriesHaveNoActions(t *testing.T) {
	tr := comparisonOf(nil, chapterWith(nil, "/activate-licence"))
	tr.options.Static = true
	expect(t, tr.run(t), pass, "a new link to /activate-licence, which returns 404")
}

func TestDeadLinkBeyondTheReachIsNoSkippedPage(t *testing.T) {
	stable := shop(site{"/": document(linksTo("/a")), "/a": document(linksTo("/b")), "/b": document(filler)})
	canary := shop(site{"/": document(linksTo("/a", "/missing")), "/a": document(linksTo("/b")), "/b": document(filler)})
	expect(t, withLinks(stable, canary).run(t), pass, `new link to /missing, which returns 404.*compared \d+ of \d+ known pages$`)
}

func TestActionInASitemapMustBeListed(t *testing.T) {
	const page = "/docs/cli/delete"
	version := func(handler http.HandlerFunc) site {
		return site{"/sitemap.xml": sitemapOf("urlset", page), page: handler}
	}
	inBothModes(t, "manual", func(t *testing.T, newTrial func(stable, canary site) *trial) {
		tr := newTrial(version(document(filler)), version(status(500)))
		expect(t, tr.run(t), pass, `; those that the sitemap already has require (--path|rehearse_paths)\)$`)

		tr = newTrial(version(document(filler)), version(status(500)))
		tr.input.Pages = []*donav1.Page{{Url: "https://example.com" + page, Listed: true}}
		expect(t, tr.run(t), breach, "returns 500", "failure:GET "+page)
	})
}

func TestSitemapWithUnusualURLs(t *testing.T) {
	for entry, path := range map[string]string{
		"<![CDATA[https://example.com/item?id=1&section=2]]>": "/item",
		"https://example.com/50%-off.html":                    "/50%-off.html",
	} {
		sitemap := respond("application/xml", "<urlset><url><loc>"+entry+"</loc></url></urlset>")
		reply := comparisonOf(site{"/sitemap.xml": sitemap, path: document(filler)}, site{"/sitemap.xml": sitemap, path: status(500)}).run(t)
		if reply.Verdict != breach {
			t.Errorf("%s: %s", entry, reply.Detail)
		}
	}
}

func TestDownloadsGetOnlyHEADUnlessThatFails(t *testing.T) {
	files := []string{"/backup/site.zip", "/share/k3/contract.pdf", "/tour.mp4"}
	version := func(file http.HandlerFunc) site {
		others := site{}
		for _, path := range files {
			others[path] = file
		}
		return lastChapter(linksTo(files[:2]...)+"<video src=/tour.mp4></video>", others)
	}
	works := respond("application/octet-stream", "%PDF")
	withHEAD := func(code int, get http.HandlerFunc) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodHead {
				w.WriteHeader(code)
				return
			}
			get(w, r)
		}
	}
	inBothModes(t, "working", func(t *testing.T, newTrial func(stable, canary site) *trial) {
		tr := newTrial(version(works), version(works))
		expect(t, tr.run(t), pass, "no difference")
		sent := func(method string) []string {
			return tr.requested(func(r *http.Request) bool { return r.Method == method && slices.Contains(files, r.URL.Path) })
		}
		if len(sent(http.MethodGet)) > 0 || !slices.Equal(sent(http.MethodHead), files) {
			t.Errorf("sent GET for %q, and HEAD for %q", sent(http.MethodGet), sent(http.MethodHead))
		}
	})
	for _, code := range []int{403, 404, 405, 500, 501} {
		inBothModes(t, fmt.Sprint("HEAD gets ", code), func(t *testing.T, newTrial func(stable, canary site) *trial) {
			expect(t, newTrial(version(works), version(withHEAD(code, works))).run(t), pass, "requests; compared")
			reply := newTrial(version(withHEAD(code, works)), version(withHEAD(code, status(404)))).run(t)
			expect(t, reply, breach, "links to /backup/site.zip, which returns 404", "asset:GET /docs/l")
		})
	}
	inBothModes(t, "slow HEAD", func(t *testing.T, newTrial func(stable, canary site) *trial) {
		slow := func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodHead {
				<-r.Context().Done()
				return
			}
			works(w, r)
		}
		stable, canary := version(works), version(works)
		stable[files[0]], canary[files[0]], canary[files[1]] = slow, slow, status(404)
		expect(t, newTrial(stable, canary).run(t), breach, "links to /share/k3/contract.pdf, which returns 404", "asset:GET /docs/l")
	})
	inBothModes(t, "error page", func(t *testing.T, newTrial func(stable, canary site) *trial) {
		expect(t, newTrial(version(works), version(document("Sorry"))).run(t), breach, "which returns HTML", "asset:GET /docs/l")
		expect(t, newTrial(version(works), version(respond("text/html", "%PDF"))).run(t), pass, "requests; compared")
	})
}
