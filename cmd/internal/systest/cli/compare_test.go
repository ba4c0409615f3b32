//go:build linux

package cli

import (
	"encoding/json"
	"encoding/pem"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/systest"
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

	output := compare(withBrowser, 5, "GET /products on new throws Error: ", "--json", "--report", s.Path("report.html"))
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
	if text := string(report); strings.Count(text, "data:image/jpeg") != 2 || !strings.Contains(text, "&lt;b&gt;no price") {
		t.Errorf("the report lacks the pictures or the escaped exception:\n%.2000s", text)
	}

	file := s.Write("web.yaml", "service: web\nrollout:\n  auto: true\n  accept:\n    - "+result.Accept[0])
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
