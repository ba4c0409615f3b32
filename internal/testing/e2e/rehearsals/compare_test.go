//go:build linux

package rehearsals

import (
	"compress/gzip"
	"context"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// bakery serves a page that links to one with a script, by its own host name.
func bakery(script string) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("/{$}", func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, `<h1>Fresh bread every morning</h1><a href="//`+r.Host+`/products">Products</a>`)
	})
	mux.HandleFunc("/products", func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "<h1>Rye, spelt and wheat bread</h1><script>"+script+"</script>")
	})
	return mux
}

func TestCompare(t *testing.T) {
	s := newSandbox(t, "chromium")
	old := httptest.NewTLSServer(bakery(""))
	defer old.Close()
	broken := httptest.NewServer(bakery(`throw new Error("<b>no price</b>")`))
	defer broken.Close()
	roots := "SSL_CERT_FILE=" + s.Write("ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: old.Certificate().Raw})))
	compare := func(env string, wantCode int, want string, args ...string) string {
		t.Helper()
		args = slices.Concat([]string{"compare", old.URL, broken.URL, "--no-sandbox", "--accept", "slow"}, args)
		output, code := s.Exec([]string{roots, env}, s.Program("dona"), args...)
		if code != wantCode || !strings.Contains(output, want) {
			t.Fatalf("got exit code %d, want %d and %q:\n%s", code, wantCode, want, output)
		}
		return output
	}
	const noBrowser = "PATH=/nowhere"
	withBrowser := "PATH=" + os.Getenv("PATH")

	output := compare(withBrowser, 5, "GET /products on new throws Error: ", "--explore", "browser", "--json", "--report", s.Path("report.html"))
	var result struct {
		Result          string
		Accept, Working []string
	}
	systest.Must(t, json.NewDecoder(strings.NewReader(output[strings.Index(output, "{"):])).Decode(&result))
	if result.Result != "differs" || !slices.Equal(result.Working, []string{"/"}) {
		t.Fatalf("got %+v", result)
	}
	report, err := os.ReadFile(s.Path("report.html"))
	systest.Must(t, err)
	if text := string(report); strings.Count(text, "data:image/jpeg") != 4 || !strings.Contains(text, "&lt;b&gt;no price") {
		t.Errorf("the report lacks the pictures or the escaped exception:\n%.2000s", text)
	}

	file := s.Write("web.yaml", "service: web\nrollout:\n  auto: true\n  explore: browser\n  accept:\n    - "+result.Accept[0])
	output = compare(withBrowser, 0, "No difference on 2 pages, compared with a browser.", "-f", file)
	if !strings.Contains(output, "works     /\naccepted  /products\n") {
		t.Errorf("the accepted page is not marked:\n%s", output)
	}
	compare(noBrowser, 0, "neither Chromium nor Chrome is installed, so the pages' scripts are not run")
	compare(noBrowser, 1, "name one with --browser", "--explore", "browser")
	compare(noBrowser, 11, "Nothing was compared", "--exclude", "/")
	compare(noBrowser, 3, "rehearse_exlude", "-f", s.Write("typo.yaml", "rollout: {rehearse_exlude: [/jobs]}"))
	compare(noBrowser, 3, "DONA_LOGIN_SECRET", "-f", s.Write("login.yaml", "rollout: {explore_login: {header: Authorization}}"))
	compare("SSL_CERT_FILE=/dev/null", 1, "cannot connect to the old version: tls")
}

// comparer returns a function that runs dona compare, and checks its exit code and output.
func comparer(t *testing.T, s *systest.System, flags ...string) func(wantCode int, want string, args ...string) string {
	return func(wantCode int, want string, args ...string) string {
		t.Helper()
		args = slices.Concat([]string{"compare", "--no-sandbox", "--accept", "slow"}, flags, args)
		output, code := s.Exec([]string{"PATH=" + os.Getenv("PATH")}, s.Program("dona"), args...)
		if code != wantCode || !strings.Contains(output, want) {
			t.Fatalf("got exit code %d, want %d and %q:\n%s", code, wantCode, want, output)
		}
		return output
	}
}

func serveVersion(t *testing.T, handler http.HandlerFunc) (address string) {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func TestCompareDirectories(t *testing.T) {
	s := newSandbox(t)
	compare := comparer(t, s.System, "--explore", "links")
	for _, version := range []string{"old", "new"} {
		systest.Must(t, os.MkdirAll(s.Path(version+"/docs"), 0o755))
		s.Write(version+"/index.html", `<link rel=stylesheet href=/shop/a.css><a href=about>About</a> <a href=docs>Docs</a> <a href=outside>Link</a>`)
		s.Write(version+"/a.css", "a{}")
		s.Write(version+"/about.html", "<p>About us")
		s.Write(version+"/docs/index.html", "<p>Manual")
		s.Write(version+"/docs/unlinked page.html", "<p>A page that has no link to it<script src=a.js></script>")
		s.Write(version+"/docs/a.js", "1")
		systest.Must(t, os.Symlink(s.Write(version+".html", "<p>confidential "+version), s.Path(version+"/outside.html")))
	}
	s.Write("new/template.html", `<script src="{{ name }}"></script>`)
	const hostile = "``` @team ![a](https://example.com/a.png) <img src=x>"
	s.Write("new/about.html", "<p>About us<p>"+html.EscapeString(hostile))
	args := []string{s.Path("old"), s.Path("new"), "--markdown", s.Path("report.md"), "--report", s.Path("report.html")}
	compare(0, "add --site http://localhost/shop/", args...)

	args = append(args, "--site", "http://localhost/shop/")
	if output := compare(0, "changed   /shop/about\n          + "+hostile, args...); strings.Contains(output, "confidential") {
		t.Errorf("a file outside the directory was served:\n%s", output)
	}
	for name, want := range map[string]string{"report.md": "````diff\n+ " + hostile + "\n````", "report.html": html.EscapeString(hostile)} {
		if text, err := os.ReadFile(s.Path(name)); err != nil || !strings.Contains(string(text), want) {
			t.Errorf("%s lacks %q (%v):\n%s", name, want, err, text)
		}
	}
	compare(0, "over the page limit (raise --pages)", append(args, "-f", s.Write("web.yaml", "rollout: {explore_pages: 1}"))...)
	compare(2, "--pages must be at most 10000", append(args, "--pages", "10001")...)
	compare(2, "or a directory that exists", s.Path("old"), s.Path("missing"))
	systest.Must(t, os.Remove(s.Path("new/docs/a.js")))
	compare(5, "GET /shop/docs/unlinked%20page.html on new loads /shop/docs/a.js, which returns 404", args...)
}

func TestCompareProtectedVersions(t *testing.T) {
	compare := comparer(t, newSandbox(t).System, "--explore", "links")
	protected := func(header, value, foreignHeader string) string {
		return serveVersion(t, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("X-Robots-Tag", "noindex, nofollow")
			switch {
			case r.Header.Get(foreignHeader) != "":
				t.Errorf("got the other version's %s", foreignHeader)
			case r.Header.Get(header) != value:
				w.WriteHeader(http.StatusUnauthorized)
			case r.URL.Path == "/robots.txt":
				fmt.Fprint(w, "User-agent: *\nDisallow: /")
			default:
				fmt.Fprint(w, `<p><a href=/products>Products</a><p>You sent `, value)
			}
		})
	}
	old, preview := protected("Authorization", "Basic dGVzdGVyOnBAc3N3b3Jk", "X-Token"), protected("X-Token", "confidential", "Authorization")
	compare(11, "--new-header", old, preview)
	args := []string{"http://tester:p%40ssword@" + old, preview, "--new-header", "X-Token: confidential"}
	compare(0, "--ignore-robots", args...)
	output := compare(0, "compared 2 of 2 known pages", append(args, "--ignore-robots", "--json")...)
	if regexp.MustCompile("ssword|confidential|dGVzdGVy").MatchString(output) {
		t.Errorf("the output has a credential:\n%s", output)
	}
}

func TestCompareWithALocalAPI(t *testing.T) {
	compare := comparer(t, newSandbox(t, "chromium").System)
	var allowed atomic.Value
	api := serveVersion(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost || r.Header.Get("X-Token") != "" {
			t.Errorf("the API got %s %s with %v", r.Method, r.URL, r.Header)
		}
		w.Header().Set("Access-Control-Allow-Origin", fmt.Sprint("http://", allowed.Load()))
		w.Header().Set("Access-Control-Allow-Headers", "X-Client")
		fmt.Fprint(w, `{"name": "Rye bread from the stone oven"}`)
	})
	version := func(field string) string {
		return serveVersion(t, func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `<body>Loading<script>fetch("http://%s/seen", {method: "POST"}).catch(() => {});
				fetch("http://%[1]s/menu", {headers: {"X-Client": "web"}}).then(r => r.json()).then(item => document.body.append(item.%s.trim()))</script>`, api, field)
		})
	}
	old := version("name")
	allowed.Store(old)
	compare(0, "Compared 1 of 1 known page: nothing broke.", old, version("name"), "--new-header", "X-Token: confidential")
	compare(5, "throws TypeError: Cannot read", old, version("title"))
}

func TestCompareEndsWithinItsLimits(t *testing.T) {
	// The command allows itself at least 2 minutes, 1 s for each of 500 pages, and 90 s for confirmations.
	const timeLimit = 12 * time.Minute
	s := newSandbox(t)
	repeat := func(w io.Writer, format string, n int) {
		for i := range n {
			if _, err := fmt.Fprintf(w, format, i); err != nil {
				return
			}
		}
	}
	var serial atomic.Int64
	for name, handler := range map[string]http.HandlerFunc{
		"endless links": func(w http.ResponseWriter, _ *http.Request) {
			repeat(w, fmt.Sprintf("<a href=/%d/%%d/%s>a</a>", serial.Add(1), strings.Repeat("page/", 40)), 200)
		},
		"huge base": func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, "<html><base href=/%s/>", strings.Repeat("a", 900_000))
			repeat(w, "<a href=%d>a</a>", 40_000)
		},
		"nested and endless sitemaps": func(w http.ResponseWriter, r *http.Request) {
			switch {
			case strings.HasSuffix(r.URL.Path, "/3.xml"):
				packed := gzip.NewWriter(w)
				fmt.Fprint(packed, "<urlset>")
				repeat(packed, "<url><loc>/posts/%d/"+strings.Repeat("a/", 200)+"</loc></url>", 200_000)
			case strings.HasSuffix(r.URL.Path, ".xml"):
				fmt.Fprint(w, "<sitemapindex>")
				repeat(w, fmt.Sprintf("<sitemap><loc>/%d/%%d.xml</loc></sitemap>", serial.Add(1)), 50_000)
			default:
				fmt.Fprint(w, "<p>Post")
			}
		},
	} {
		address := serveVersion(t, handler)
		// The peak in a child's resource usage would include this process's memory.
		script := `"$0" compare "$1" "$1" --explore links --accept slow & while grep -s VmHWM /proc/$!/status; do sleep 0.1; done; wait $!`
		ctx, cancel := context.WithTimeout(t.Context(), timeLimit)
		cmd := exec.CommandContext(ctx, "bash", "-c", script, s.Program("dona"), address)
		cmd.Dir, cmd.Env, cmd.WaitDelay = s.Path(), slices.Concat(s.System.Env, []string{"PATH=" + os.Getenv("PATH")}), systest.Patience
		out, exitErr := cmd.CombinedOutput()
		cancel()
		output := string(out)
		var peak int
		_, err := fmt.Sscanf(output[strings.LastIndex(output, "VmHWM"):], "VmHWM: %d", &peak)
		t.Logf("%s: %d MiB", name, peak>>10)
		if exitErr != nil || err != nil || peak > 250_000 {
			t.Errorf("%s: exit: %v, with a peak of %d KiB (%v):\n%s", name, exitErr, peak, err, output)
		}
	}
}

func TestRolloutCrawlsAsManyPagesAsAVersionAsksFor(t *testing.T) {
	s := newSandbox(t, "python3")
	s.StartMTLSHost("web")
	s.Sh(`mkdir v1; for i in $(seq 60); do echo "<a href=$i>Page</a>" >>v1/index.html; mkdir v1/$i; echo "<p>Page $i" >v1/$i/index.html; done
		cp -r v1 v2; echo '<script src=/gone.js></script>' >>v2/60/index.html`)
	const run = "dona run web --identity id-web --variant %[1]s --drain-timeout 1s --rehearse %[2]s -- python3 -m http.server -b 127.0.0.1 -d %[1]s {port}"
	s.Background("v1", run, "v1", "--explore links --explore-pages 500")
	s.Sh("dona rollout watch web --variant v1")
	s.Background("v2", run, "v2", "")
	s.MustPrint(1, "GET /60 on v2 loads /gone.js, which returns 404; it works on v1; the link is on /", "dona rollout watch web --variant v2")
}
