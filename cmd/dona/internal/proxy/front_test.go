//go:build linux

package proxy_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/net/websocket"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// recipe returns the text that follows start in docs/services/proxy.md, to the end of its code block.
func recipe(t *testing.T, start string, replacements ...string) string {
	_, text, found := strings.Cut(readFile("../../../../docs/services/proxy.md"), start)
	if !found {
		t.Fatalf("the page lacks %q", start)
	}
	text, _, _ = strings.Cut(text, "```")
	return strings.NewReplacer(replacements...).Replace(text)
}

func startNginx(t *testing.T, address, config string) {
	for _, kind := range []string{"client_body", "proxy", "fastcgi", "uwsgi", "scgi"} {
		config += kind + "_temp_path " + kind + ";\n"
	}
	file := tempFile(t, "nginx.conf", "user root; daemon off; master_process off; pid pid; events {} http { access_log off;\n"+config+"}")
	daemon(t, exec.Command("nginx", "-e", "stderr", "-p", t.TempDir(), "-c", file), address)
}

// Only the addresses and the source of the certificate differ from the page.
func TestFrontServerRecipes(t *testing.T) {
	long(t)
	for name, start := range map[string]func(t *testing.T, front, proxy string){
		"nginx": func(t *testing.T, front, proxy string) {
			cert, key, _ := loopbackCertificate(t)
			startNginx(t, front, recipe(t, "```nginx", "127.0.0.1:8080", proxy, "443", front, "/etc/ssl/example.com/cert.pem", cert, "/etc/ssl/example.com/key.pem", key))
		},
		"caddy": func(t *testing.T, front, proxy string) {
			options := fmt.Sprintf("{\nadmin off\nlocal_certs\nskip_install_trust\ndefault_bind 127.0.0.1\nhttps_port %s\nhttp_port %s\n}\n", port(front), port(freeAddress(t)))
			cmd := exec.Command("caddy", "run", "--config", tempFile(t, "Caddyfile", options+recipe(t, "```caddyfile", "127.0.0.1:8080", proxy)))
			cmd.Env = []string{"HOME=" + t.TempDir()}
			daemon(t, cmd, front)
		},
	} {
		t.Run(name, func(t *testing.T) {
			systest.Tool(t, name)
			app := http.NewServeMux()
			app.Handle("/socket", websocket.Handler(func(c *websocket.Conn) { _, _ = io.WriteString(c, "hello") }))
			app.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
				h := r.Header
				fmt.Fprintln(w, r.Host, h["X-Forwarded-Host"], h["X-Forwarded-Proto"], h["X-Forwarded-For"], h["X-Real-Ip"], h["Forwarded"])
			})
			c := startCluster(t, nil)
			c.register("web", "v1", backend(t, nil, app.ServeHTTP))
			p := c.proxy(strings.Fields(recipe(t, "headers:\n\n```sh\ndona proxy --listen 127.0.0.1:8080"))...)
			front := freeAddress(t)
			start(t, front, p.Listen)
			checkFrontServer(t, front)
			p.awaitAccess(`"protocol":"HTTP/1.1".*"forwarded_for":"127.0.0.2"`)
		})
	}
}

func checkFrontServer(t *testing.T, front string) {
	dial := func() (conn *tls.Conn) {
		dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}
		systest.Eventually(t, func() (err error) {
			conn, err = tls.DialWithDialer(dialer, "tcp", front, &tls.Config{ServerName: "example.com", InsecureSkipVerify: true})
			return err
		})
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}
	conn := dial()
	fmt.Fprint(conn, "GET / HTTP/1.1\r\nHost: example.com\r\nX-Forwarded-For: a\r\nX-Forwarded-Host: a\r\nX-Real-IP: a\r\nForwarded: for=a\r\n\r\n")
	equal(t, "headers", receive(conn), "200 example.com [example.com] [https] [127.0.0.2, 127.0.0.1] [] []\n")
	config, err := websocket.NewConfig("wss://example.com/socket", "https://example.com")
	systest.Must(t, err)
	socket, err := websocket.NewClient(config, dial())
	systest.Must(t, err)
	var message string
	systest.Must(t, websocket.Message.Receive(socket, &message))
	equal(t, "WebSocket message", message, "hello")
}

func (p *process) awaitAccess(pattern string) {
	p.t.Helper()
	systest.Until(p.t, pattern, func() bool { return regexp.MustCompile(pattern).MatchString(readFile(p.accessLog)) })
}

func TestRequestIDsAndUntrustedFrontServer(t *testing.T) {
	_, p := proxyTo(t, func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Header.Get("X-Request-Id")) })
	equal(t, "the client's ID", p.get("/", "X-Request-Id: mine", "X-Forwarded-Proto: https"), "200 mine")
	id := strings.TrimPrefix(p.get("/", "X-Forwarded-Proto: https", "X-Forwarded-For: a"), "200 ")
	equal(t, "length of a new ID", len(id), 32)
	equal(t, "the ID is repeated", p.get("/") == "200 "+id, false)
	p.awaitAccess(`"request_id":"` + id)
	p.terminate()
	p.wait()
	equal(t, "warnings", strings.Count(readFile(p.stderr), "--trusted-proxy"), 1)
	equal(t, "an untrusted address is logged", strings.Contains(readFile(p.accessLog), "forwarded_for"), false)
}

// cacheableAssets is a site whose files under /hashed/ exist in only one variant.
func cacheableAssets(variant string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		switch file, hashed := strings.CutPrefix(r.URL.Path, "/hashed/"); {
		case file == "broken-"+variant:
			w.WriteHeader(http.StatusInternalServerError)
		case hashed && file != variant+".js":
			w.WriteHeader(http.StatusNotFound)
		case hashed:
			w.Header().Set("Cache-Control", "public, max-age=3600, immutable")
		case file != "/":
			w.Header().Set("Cache-Control", "public, max-age=3600")
		}
		fmt.Fprint(w, variant)
	}
}

func TestSharedCache(t *testing.T) {
	long(t)
	systest.Tool(t, "nginx")
	s := newSite(t, cacheableAssets)
	p, cache := s.addProxy("--service", "web", "--sticky"), &process{t: t, Listen: freeAddress(t)}
	startNginx(t, cache.Listen, fmt.Sprintf(`proxy_cache_path cache keys_zone=site:1m;
		server { listen %s; location / {
			proxy_pass http://%s; proxy_cache site; proxy_cache_valid 404 1h; add_header Cache $upstream_cache_status;
		} }`, cache.Listen, p.Listen))
	cached := func(path string) bool {
		var first, second visitor
		first.get(cache, path)
		second.get(cache, path)
		return second.header.Get("Cache") == "HIT"
	}
	// Unlike site.change, this leaves no flag that would split the traffic.
	change := func(command string) {
		s.change(command)
		s.dona("flag", "delete", "web", "probe")
		systest.Until(t, "the flag's removal", func() bool { return p.get("/", fmt.Sprintf("X-Probe: n%d", s.changes)) != "200 probe" })
	}
	equal(t, "cached with one variant", cached("/before.js"), true)

	change("rollout start web --stable v1 --canary v2 --steps 25,100 --step 1h")
	stable, canary := visitorOf(cache, "v1"), visitorOf(cache, "v2")
	equal(t, "the canary's script", canary.get(cache, "/main.js", asAsset), "200 v2")
	equal(t, "stable's script", stable.get(cache, "/main.js", asAsset), "200 v1")
	equal(t, "a miss on the canary", canary.get(cache, "/hashed/v1.js", asAsset), "404 v2")
	equal(t, "the same file on stable", stable.get(cache, "/hashed/v1.js", asAsset), "200 v1")
	equal(t, "an immutable file is cached", cached("/hashed/v2.js"), true)
	for range 10 {
		equal(t, "stable's file without a cookie", p.get("/hashed/v1.js"), "200 v1")
		equal(t, "the canary's file without a cookie", p.get("/hashed/v2.js"), "200 v2")
		equal(t, "a file of neither", p.get("/hashed/v3.js")[:3], "404")
	}
	unit, _, _ := strings.Cut(stable.cookie, ".")
	equal(t, "a miss when the other variant fails", (&visitor{cookie: unit}).get(p, "/hashed/broken-v2"), "404 v1")

	change("rollout abort web")
	equal(t, "the script after an abort", stable.get(cache, "/main.js", asAsset), "200 v1")
	equal(t, "cached after an abort", cached("/aborted.js"), true)
	change("rollout rollback web")

	change("rollout start web --stable v1 --canary v3 --steps 100 --step 1h")
	equal(t, "cached from a canary with all traffic", cached("/canary.js"), false)
	change("rollout promote web")
	equal(t, "an open page's script", stable.get(cache, "/next.js", asAsset), "200 v1")
	equal(t, "a new page's script", cache.get("/next.js"), "200 v3")
	equal(t, "cached after a promotion", cached("/promoted.js"), true)
	equal(t, "a miss on the successor", cache.get("/hashed/v1.js?a"), "404 v3")
	equal(t, "the same file on the standby", stable.get(cache, "/hashed/v1.js?a", asAsset), "200 v1")
}
