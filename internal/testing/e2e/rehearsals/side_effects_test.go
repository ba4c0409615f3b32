//go:build linux

package rehearsals

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// serveTasks returns the address of a site whose links change data, and counts their requests.
func (s *sandbox) serveTasks(changes *atomic.Int64) string {
	return systest.Serve(s, func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/":
			fmt.Fprint(w, `<h1>Today's tasks</h1><a href=/tasks/1/done>Done</a><a href=/notes/1/loeschen>Weg damit</a>`)
		case "/tasks/1/done", "/notes/1/loeschen":
			changes.Add(1)
			fmt.Fprint(w, "<h1>Saved</h1>")
		default:
			http.NotFound(w, r)
		}
	})
}

func TestCompareFollowsLinksOnlyOnRequest(t *testing.T) {
	s := newSandbox(t)
	var changes atomic.Int64
	before, after := s.serveTasks(&changes), s.serveTasks(&changes)
	compare := comparer(t, s.System)
	t.Log(compare(0, "2 links were not followed.", before, after))
	if n := changes.Load(); n > 0 {
		t.Errorf("the links got %d requests", n)
	}
	compare(0, "Compared 3 of 3 known pages", before, after, "--explore", "links")
}

func TestSitemapReplacesTheLinksOfAnEarlierVersion(t *testing.T) {
	s := newSandbox(t, "python3")
	s.StartMTLSHost("web")
	s.Sh(`mkdir site; echo "<h1>Tasks</h1><a href=/tasks/1/done>Done</a><a href=/notes/1/loeschen>Weg damit</a>" >site/index.html`)
	const run = "dona run web --identity id-web --variant %s --drain-timeout 1s --rehearse --explore-pages 500 --explore %s -- " +
		"python3 -m http.server -b 127.0.0.1 -d site {port}"
	v1 := s.Background("v1", run, "v1", "links")
	s.Sh("dona rollout watch web --variant v1")
	v2 := s.Background("v2", run, "v2", "sitemap")
	s.Background("watch", "dona rollout watch web --variant v2").WaitForOutput("2 pages: links are not followed")
	logs := v1.Output() + v2.Output()
	if !strings.Contains(logs, "GET /sitemap.xml") || strings.Contains(logs, "/1/") {
		t.Errorf("want a request for the sitemap, and none for a link:\n%s", logs)
	}
}
