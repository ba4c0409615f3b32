//go:build linux

package rehearsals

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"image/jpeg"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"go.yaml.in/yaml/v3"
)

// writeVersions writes the directories old and new. In a file, {a|b} is a on old and b on new.
func (s *sandbox) writeVersions(files map[string]string) {
	choice := regexp.MustCompile(`\{([^{|}]*)\|([^{|}]*)\}`)
	for name, text := range files {
		for version, group := range map[string]string{"old": "$1", "new": "$2"} {
			s.Must(os.MkdirAll(filepath.Dir(s.Path(version+"/"+name)), 0o755))
			s.Write(version+"/"+name, choice.ReplaceAllString(text, group))
		}
	}
}

func TestCompareShowsEveryKindOfChange(t *testing.T) {
	s := newSandbox(t, "python3")
	s.writeVersions(map[string]string{
		"index.html": `<title>Shop</title><link rel=stylesheet href=/a.css><p>Welcome<p><a href=/a>One</a> <a href=/a/>Two</a> <a href=/a/index.html>Three</a>
			<a href=/b/#setup>Setup</a> <a href="{/c.html|}">Contact</a> <a href=/c.html>Imprint</a>`,
		"a.css":        "p { color: {red|blue}; }",
		"a/index.html": "<h2>Basic</h2><p>{$9|$49}<h2>Pro</h2><p>{$49|$9}",
		"b/index.html": `<title>{Manual|undefined}</title><h2 id={setup|install}>Setup</h2>`,
		"c.html":       `<meta charset=windows-1252><meta name=robots content={all|noindex}><p>Our caf` + "\xe9" + ` opens at {8|9}<p><a href=/>Home</a>`,
	})
	compare := comparer(t, s.System, "--explore", "links")
	piped := compare(0, "Passed, with 1 dead anchor, 4 changed pages and 1 changed file.", "old", "new")
	onTerminal := s.Sh(`TERM=xterm NO_COLOR=1 python3 -c 'import pty, sys; pty.spawn(sys.argv[1:])' dona compare old new --explore links --accept slow`)
	for _, want := range []string{
		"- $9", "+ $49", "~ title: Manual → undefined", "~ noindex is new", `~ link "Contact": /c.html → (empty)`,
		"+ Our café opens at 9", "/b/#setup", "file      /a.css has changed; / uses it", "Compared 4 of 4 known pages",
	} {
		if strings.Count(piped, want) != 1 || strings.Count(onTerminal, want) != 1 {
			t.Errorf("want %q once in each of:\n%s\n%s", want, piped, onTerminal)
		}
	}
	if strings.Contains(piped, "nothing broke") || strings.Contains(onTerminal, "works") {
		t.Errorf("the findings are obscured:\n%s\n%s", piped, onTerminal)
	}
	comparer(t, s.System, "--explore", "none")(0, "changed   /a/\n            Basic\n          - $9\n          + $49\n", "old", "new", "--path", "/a/")
}

func TestComparePicturesShowTheChange(t *testing.T) {
	s := newSandbox(t, "chromium")
	filler := strings.Repeat("<p>In stock<p>Sold out", 200)
	s.writeVersions(map[string]string{
		"index.html": `<!doctype html><html style="scroll-behavior: smooth"><h1>Bread</h1>` + filler +
			`<div style="background: #f00; padding: 500px 0"><h2>Rye</h2><p>{In <b>stock</b>|Sold out}</div>` + filler,
	})
	comparer(t, s.System, "--explore", "browser")(0, "+ Sold out", "old", "new", "--report", "report.html")
	var isRed []bool
	for _, match := range regexp.MustCompile(`image/jpeg;base64,([^"]+)`).FindAllStringSubmatch(s.Read("report.html"), -1) {
		data, err := base64.StdEncoding.DecodeString(match[1])
		s.Must(err)
		picture, err := jpeg.Decode(bytes.NewReader(data))
		s.Must(err)
		red, green, _, _ := picture.At(picture.Bounds().Dx()/2, picture.Bounds().Dy()/2).RGBA()
		isRed = append(isRed, red > 4*green)
	}
	if !slices.Equal(isRed, []bool{true, true, false, false}) {
		t.Errorf("want two pictures of the red section, and two of the page's top; got red in %v", isRed)
	}
}

// A pullRequest has the comments of GitHub's REST API, and lists one on each page.
type pullRequest struct {
	sync.Mutex
	authors, bodies []string
}

func (p *pullRequest) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.Lock()
	defer p.Unlock()
	var comment struct{ Body string }
	_ = json.NewDecoder(r.Body).Decode(&comment) // a GET has none
	request := r.Method + " " + strings.TrimPrefix(r.URL.Path, "/repos/acme/web/issues")
	id, err := strconv.Atoi(strings.TrimPrefix(request, "PATCH /comments/"))
	switch {
	case err == nil:
		p.bodies[id] = comment.Body
	case request == "POST /7/comments":
		p.authors, p.bodies = append(p.authors, "github-actions[bot]"), append(p.bodies, comment.Body)
	case request == "GET /7/comments":
		id, _ = strconv.Atoi(r.FormValue("after"))
		if id+1 < len(p.bodies) {
			w.Header().Set("Link", fmt.Sprintf(`<http://%s%s?after=%d>; rel="next"`, r.Host, r.URL.Path, id+1))
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode([]any{map[string]any{"id": id, "body": p.bodies[id], "user": map[string]string{"login": p.authors[id]}}})
	default:
		http.NotFound(w, r)
	}
}

func TestCompareWorkflowUpdatesOnlyItsOwnComment(t *testing.T) {
	s := newSandbox(t, "gh")
	var workflow struct {
		Jobs map[string]struct{ Steps []struct{ Name, Run string } }
	}
	_, ci, _ := strings.Cut(s.Page("docs/releases/compare.md"), "```yaml\nname: Compare\n")
	ci, _, _ = strings.Cut(ci, "```")
	s.Must(yaml.Unmarshal([]byte(ci), &workflow))
	steps := workflow.Jobs["compare"].Steps
	script := steps[slices.IndexFunc(steps, func(step struct{ Name, Run string }) bool { return step.Name == "Show the result" })].Run

	others := []string{"Coverage: 80%", "<!-- dona-compare -->\nA copy by a person", "The marker is <!-- dona-compare -->"}
	pr := &pullRequest{authors: []string{"github-actions[bot]", "alice"}, bodies: slices.Clone(others[:2])}
	listener, err := net.Listen("unix", s.Path("api.sock"))
	s.Must(err)
	server := &http.Server{Handler: pr}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
	s.Write("config.yml", "version: 1\nhttp_unix_socket: api.sock\n")
	s.Export("GH_CONFIG_DIR="+s.Path(), "GH_HOST=github.localhost", "GH_TOKEN=test", "GH_NO_UPDATE_NOTIFIER=1", "DO_NOT_TRACK=1")
	s.Export("GITHUB_REPOSITORY=acme/web", "GITHUB_STEP_SUMMARY=summary.md", "PR=7")
	push := func(text string) {
		s.writeVersions(map[string]string{"index.html": "<p>Welcome<p>{|" + text + "}"})
		s.Sh("dona compare old new --explore links --accept slow --markdown report.md\n%s", script)
	}

	push("First draft")
	pr.Lock()
	pr.authors, pr.bodies = append(pr.authors, "github-actions[bot]"), append(pr.bodies, others[2])
	pr.Unlock()
	push("Second draft")
	pr.Lock()
	defer pr.Unlock()
	if want := []string{others[0], others[1], s.Read("report.md"), others[2]}; !slices.Equal(pr.bodies, want) {
		t.Errorf("got the comments %q, want %q", pr.bodies, want)
	}
}

func TestCompareNamesDeadLinksOnPagesThatNoLinkLeadsTo(t *testing.T) {
	t.Parallel()
	for first, markup := range map[string]string{"index.html": `<script>location.replace("/en/")</script>`, "about.html": "<p>About us"} {
		t.Run(first, func(t *testing.T) {
			s := newSandbox(t)
			const menu = "<a href=a.html>A</a> <a href=b.html>B</a>"
			s.writeVersions(map[string]string{
				first: markup, "en/index.html": "<p>Welcome" + menu, "en/a.html": "<p>Page A{|<a href=typo.html>More</a>}" + menu, "en/b.html": "<p>Page B" + menu,
			})
			s.Must(os.Remove(s.Path("new/en/b.html")))
			s.Write("new/en/c.html", "<p>Page C<img src=typo.png>")
			output := comparer(t, s.System, "--explore", "links")(0, "Passed, with 3 dead links", "old", "new")
			for _, want := range []string{
				"new has a link to /en/b.html, which returns 404, on the page /en/",
				"new has a new link to /en/typo.html, which returns 404, on the page /en/a.html",
				"new has a new image /en/typo.png, which returns 404, on the page /en/c.html",
			} {
				if !strings.Contains(output, want) {
					t.Errorf("want %q in:\n%s", want, output)
				}
			}
			if strings.Contains(output, "nothing broke") || strings.Contains(output, "fails on stable") {
				t.Errorf("the dead links are obscured:\n%s", output)
			}
		})
	}
}

func TestCompareReportsAConsoleError(t *testing.T) {
	s := newSandbox(t, "chromium")
	s.writeVersions(map[string]string{"index.html": `<!doctype html><h1>Fresh bread every morning</h1><script>
		try { JSON.parse("{1|}") } catch (e) {
			console.error("Cannot start:", e.name)
			document.body.insertAdjacentHTML("beforeend", "<dialog open>Something went wrong</dialog>")
		}</script>`})
	const note = "GET / on new logs Cannot start: SyntaxError (a new console error)"
	output := comparer(t, s.System, "--explore", "browser")(0, note, "old", "new")
	if !strings.Contains(output, "Passed, with 1 new console error") || strings.Contains(output, "nothing broke") {
		t.Errorf("the error is not counted:\n%s", output)
	}
}

func TestCompareHasNoResultIfThePageDoesNotLoad(t *testing.T) {
	s := newSandbox(t, "chromium")
	s.writeVersions(map[string]string{"index.html": "<!doctype html><script>for (;;);</script>"})
	comparer(t, s.System, "--explore", "browser")(1, "Compared 0 of 1 known page.\n  Skipped 1 page: did not load in the browser", "old", "new")
}
