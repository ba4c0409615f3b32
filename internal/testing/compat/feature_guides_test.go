//go:build compat

package compat

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
)

// curlStatus prints only the status of a response.
const curlStatus = `curl -s -o /dev/null -w 'status %{http_code}\n' `

func TestReleasedApprovalGuide(t *testing.T) {
	s := newReader(t)
	page := released.page(t, "docs/releases/control.md")
	page = strings.Replace(page, shell.TextUnder(t, page, "Run your tests before each release"), "", 1) // requires a server
	// A version's log has the query of each request that it served.
	followReleased(s, expecting(t, page,
		effect{`curl -H "Dona-Preview: $token"`, prints("200 this is v1", `curl -s 'http://127.0.0.1:8080/?visitor[1-200]' | sort | uniq -c`) +
			prints("this is v2", `curl -s -H "Dona-Preview: $token" 'http://127.0.0.1:8080/?previewer'`) +
			soonPrints("previewer", "grep previewer v2.log") +
			prints("v2 had 0 visitors", `echo "v2 had $(grep -c '?visitor' v2.log) visitors"`)},
		effect{"dona rollout approve web", soonPrints("visitor", `curl -s 'http://127.0.0.1:8080/?visitor[1-50]' >/dev/null; grep -m1 '?visitor' v2.log`)},
	))
}

// The site fails the test if a request bypasses the proxies, and names the exit of any other.
func TestReleasedPoolGuides(t *testing.T) {
	t.Parallel()
	exitsOf := func(proxy string) string {
		return "curl -fsS -H 'Connection: close' -x " + proxy + " 'https://example.com/?[1-10]' | cut -d' ' -f4 | sort -u"
	}
	rotates := func(proxy string) string { return soonPrints("127.0.0.2 127.0.0.3", exitsOf(proxy)+" | xargs") }
	for name, effects := range map[string][]effect{
		"serve": {
			{"curl -sSI -x 127.0.0.1:3128", rotates("127.0.0.1:3128")},
			{">working.txt", prints("2 proxies", `echo "$(grep -c secret working.txt) proxies"`)},
		},
		"gateway": {
			{"curl -fsS -x socks5h://", rotates("$proxy") + rotates("socks5h://crawler:PASSWORD@127.0.0.1:9080") +
				prints("status 407", curlStatus+"-x 127.0.0.1:3128 https://example.com/")},
			{"session=http://", "used=$(" + exitsOf("$session") + ")\n" + prints("1 exit", `echo "$(wc -w <<<"$used") exit"`)},
			// The session has moved from one exit to the other.
			{"http://dodona.invalid/ban?url=", prints("[127.0.0.2 127.0.0.3]", `echo "[$({ echo $used; `+exitsOf("$session")+`; } | sort | xargs)]"`)},
		},
		"production": {
			{"dona pool workers   #", rotates(`"http://crawler:$(cat crawler.password)@127.0.0.1:3128"`)},
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newReader(t, "tinyproxy", "openssl")
			followReleased(s, s.WithVendor(expecting(t, released.page(t, "docs/pools/"+name+".md"), effects...)))
		})
	}
}

func checkoutPath(t *testing.T) string {
	t.Helper()
	path, err := filepath.Abs(current.source)
	must(t, err)
	return path
}

func TestReleasedSDKGuide(t *testing.T) {
	s := newReader(t, "go")
	guide := expecting(t, released.page(t, "docs/services/go.md"),
		effect{"build/web   #", prints("web charged user-42", "build/web") +
			prints("status 403", curlStatus+"http://127.0.0.1:8081/charge")},
	)
	followReleased(s, s.WithSDK(guide, checkoutPath(t)))
}

func TestReleasedMTLSGuide(t *testing.T) {
	s := newReader(t, "redis-server", "redis-cli")
	const pay = "--cacert id-web/bundle.pem --resolve pay:$port:127.0.0.1 https://pay:$port/"
	followReleased(s, expecting(t, releasedPages(t, "docs/services/other-languages.md", "docs/services/mtls.md"),
		effect{"curl -s http://127.0.0.1:$port/", prints("web charged kim", "curl -s -H 'X-User: kim' http://127.0.0.1:8080/") +
			prints("web charged", "charge id-web") +
			prints("status 403", curlStatus+"--cert id-edge/cert.pem --key id-edge/key.pem "+pay) +
			prints("status 403", curlStatus+pay) +
			prints("status 403", curlStatus+"http://127.0.0.1:$port/")},
		effect{"redis-cli -p 9379 ping", prints("PONG", "redis-cli -p 9379 ping")},
	))
}

var newPlugin = regexp.MustCompile(`(?m)^dona plugin new \w+ (\S+)$`)

// The tutorial has a plugin of each kind in Go, and a script.
func TestReleasedPluginTutorial(t *testing.T) {
	s := newReader(t, "go", "make")
	// These reuse the build cache. Otherwise each plugin compiles its own copy of the SDK, which takes a minute of CPU in all.
	s.Export("MAKEFLAGS=GOFLAGS= CGO_ENABLED=", "CHECKOUT="+checkoutPath(t))
	page := newPlugin.ReplaceAllString(released.page(t, "PLUGINS.md"),
		"$0\n"+`go -C $1 mod edit -replace "github.com/dodona-project/dodona=$$CHECKOUT"`)
	const names = `curl -s 'http://127.0.0.1:8080/name?[1-40]' | sort | uniq -c`
	followReleased(s, expecting(t, page,
		effect{"dona rollout watch web --variant v2", prints(`"value":1900`, "dona rollout status web --json") +
			prints(`{"price": 19}`, "curl -s http://127.0.0.1:8080/price.json")},
		effect{`"30 large"`, prints("30 large", names)},
		effect{`"40 small"`, prints("40 small", names)},
		effect{"--run smoke", prints("the home page works", "dona apply -f web.yaml --dry-run --run smoke")},
	))
}

func TestReleasedPluginGuides(t *testing.T) {
	t.Parallel()
	const call = "dona plugin call my-check/bin/my-check --requests 100 --max 0.05 --json "
	for name, effects := range map[string][]effect{
		"write": {
			{"--requests 100 --errors 2", prints("VERDICT_PASS", call+"--errors 2") + prints("VERDICT_BREACH and exits 1", call+"--errors 50")},
		},
		"install": {
			{"dona plugin cluster install my-check", prints(`"state":"STATE_OK"`, "dona plugin list --json")},
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newReader(t, "make")
			if s.Command("/usr/bin/python3 -c 'import grpc, google.protobuf, cryptography'").Run() != nil {
				t.Skip("missing tool: python3-grpcio")
			}
			followReleased(s, expecting(t, released.page(t, "docs/plugins/"+name+".md"), effects...))
		})
	}
}
