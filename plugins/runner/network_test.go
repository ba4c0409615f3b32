package runner_test

import (
	"encoding/pem"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/plugins/runner"
)

// clients print the body of the URL that is their last argument.
var clients = map[string][]string{
	"fetch":    {"node", "-e", "fetch(process.argv[1]).then((r) => r.text()).then(console.log)"},
	"https":    {"node", "-e", "require(process.argv[1].split(':')[0]).get(process.argv[1], (r) => r.pipe(process.stdout))"},
	"requests": {"/usr/bin/python3", "-c", "import sys, requests; print(requests.get(sys.argv[1]).text)"},
	"httpx":    {"/usr/bin/python3", "-c", "import sys, httpx; print(httpx.get(sys.argv[1]).text)"},
	"urllib":   {"/usr/bin/python3", "-c", "import sys, urllib.request as u; print(u.urlopen(sys.argv[1]).read().decode())"},
	"go":       {os.Args[0], "get"},
}

// init makes the test binary the Go client.
func init() {
	if len(os.Args) != 3 || os.Args[1] != "get" {
		return
	}
	response, err := http.Get(os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	_, _ = io.Copy(os.Stdout, response.Body)
	_ = response.Body.Close()
	os.Exit(0)
}

func get(t *testing.T, command []string, url string, own map[string]string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), command[0], append(command[1:len(command):len(command)], url)...)
	cmd.Env = runner.Environment(t.TempDir(), "info", own)
	out, err := cmd.CombinedOutput()
	if cmd.Err != nil {
		t.Skip("missing tool: " + command[0])
	}
	if _, module, missing := strings.Cut(string(out), "No module named "); missing {
		t.Skip("missing tool: python3-" + strings.Trim(module, "'\n"))
	}
	if err != nil {
		return "failed: " + string(out)
	}
	return string(out)
}

func clearNetwork(t *testing.T) {
	for _, name := range []string{"SSL_CERT_FILE", "SSL_CERT_DIR", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "PLUGIN_NETWORK"} {
		t.Setenv(name, "")
		t.Setenv(strings.ToLower(name), "")
	}
}

func respond(text string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, text) })
}

// privateServer returns the URL of an HTTPS server and the file of its CA.
func privateServer(t *testing.T) (url, ca string) {
	server := httptest.NewUnstartedServer(respond("<private>"))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	t.Cleanup(server.Close)
	ca = filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o644); err != nil {
		t.Fatal(err)
	}
	return server.URL, ca
}

func TestOneCAServesEveryClient(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	clearNetwork(t)
	url, ca := privateServer(t)
	t.Setenv("SSL_CERT_FILE", ca)
	t.Setenv("PLUGIN_NETWORK", "all")
	for name, command := range clients {
		t.Run(name, func(t *testing.T) {
			if got := get(t, command, url, nil); !strings.HasPrefix(got, "<private>") {
				t.Errorf("with the CA: %s", got)
			}
			if got := get(t, command, url, map[string]string{"SSL_CERT_FILE": ""}); !strings.HasPrefix(got, "failed: ") {
				t.Errorf("without the CA: %s", got)
			}
		})
	}
}

func TestOneProxyServesEveryClient(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	clearNetwork(t)
	direct := httptest.NewServer(respond("<direct>"))
	defer direct.Close()
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodConnect {
			respond("<proxied>").ServeHTTP(w, r)
			return
		}
		conn, stream, err := http.NewResponseController(w).Hijack() // fetch always tunnels
		if err != nil {
			return
		}
		defer func() { _ = conn.Close() }()
		_, _ = io.WriteString(conn, "HTTP/1.1 200 OK\r\n\r\n")
		_, _ = http.ReadRequest(stream.Reader)
		_, _ = io.WriteString(conn, "HTTP/1.1 200 OK\r\nContent-Length: 9\r\nConnection: close\r\n\r\n<proxied>")
	}))
	defer proxy.Close()
	t.Setenv("HTTP_PROXY", proxy.URL)
	t.Setenv("PLUGIN_NETWORK", "all")
	nodeHelp, _ := exec.Command("node", "--help").Output()
	for name, command := range clients {
		t.Run(name, func(t *testing.T) {
			if got := get(t, command, direct.URL, nil); !strings.Contains(got, "<direct>") {
				t.Errorf("loopback: %s", got)
			}
			if command[0] == "node" && !strings.Contains(string(nodeHelp), "--use-env-proxy") {
				t.Skip("this version of Node.js has no proxy support")
			}
			if got := get(t, command, "http://backend.invalid/", nil); !strings.Contains(got, "<proxied>") {
				t.Errorf("another host: %s", got)
			}
		})
	}
}

func TestDerivedNetworkVariables(t *testing.T) {
	clearNetwork(t)
	_, ca := privateServer(t)
	t.Setenv("SSL_CERT_FILE", ca)
	t.Setenv("HTTPS_PROXY", "http://proxy.invalid")
	t.Setenv("NO_PROXY", ".internal")
	value := func(name string, settings ...string) string {
		own := map[string]string{}
		for _, setting := range settings {
			key, text, _ := strings.Cut(setting, "=")
			own[key] = text
		}
		for _, entry := range runner.Environment(t.TempDir(), "info", own) {
			if text, ok := strings.CutPrefix(entry, name+"="); ok {
				return text
			}
		}
		return ""
	}
	const all = "PLUGIN_NETWORK=all"
	for i, c := range [][2]string{
		{value("NODE_EXTRA_CA_CERTS"), ca},
		{value("NODE_EXTRA_CA_CERTS", "SSL_CERT_FILE=/dev/null"), ""},
		{value("NODE_EXTRA_CA_CERTS", "NODE_EXTRA_CA_CERTS=/own.pem"), "/own.pem"},
		{value("REQUESTS_CA_BUNDLE"), ""},
		{value("REQUESTS_CA_BUNDLE", all, "REQUESTS_CA_BUNDLE=/own.pem"), "/own.pem"},
		{value("REQUESTS_CA_BUNDLE", all, "CURL_CA_BUNDLE=/own.pem"), ""},
		{value("NODE_USE_ENV_PROXY"), ""},
		{value("NODE_USE_ENV_PROXY", all), "1"},
		{value("NODE_USE_ENV_PROXY", all, "NODE_USE_ENV_PROXY=0"), "0"},
		{value("NODE_USE_ENV_PROXY", all, "HTTPS_PROXY="), ""},
		{value("NO_PROXY"), ".internal"},
		{value("no_proxy", all), ".internal,localhost,127.0.0.1"},
		{value("NO_PROXY", all, "NO_PROXY=own"), "own"},
	} {
		if c[0] != c[1] {
			t.Errorf("case %d: got %q, want %q", i, c[0], c[1])
		}
	}
	roots, _ := os.ReadFile("/etc/ssl/certs/ca-certificates.crt") // empty on other systems
	bundle, err := os.ReadFile(value("REQUESTS_CA_BUNDLE", all))
	if err != nil || !strings.Contains(string(bundle), string(roots)) {
		t.Errorf("the bundle lacks the public CAs: %v", err)
	}
}
