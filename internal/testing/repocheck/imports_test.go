package repocheck

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

var statusCodePackages = []string{"host/api", "host/api/admission", "host/api/httpapi", "host/api/rpcstatus"}

// forbiddenImports lists the imports that a directory and its subdirectories must not have.
var forbiddenImports = []struct {
	from, to string   // an empty from is the whole module
	except   []string // directories that are exempt
	why      string
}{
	{from: "sdk", to: "host", why: "applications link the SDK, and must not link the host"},
	{from: "sdk", to: "plugins", why: "plugins and applications do not need the host's side of the protocol"},
	{to: "github.com/envoyproxy", except: []string{"host/api", "host/api/xds"}, why: "the xDS types add megabytes to a program"},
	{to: "google.golang.org/grpc/xds", why: "the xDS client adds megabytes to a program"},
	{from: "builtin", to: "host", why: "built-in plugins use the same interfaces as any other"},
	{from: "plugins", to: "host", why: "the checker and the CLI also run plugins"},
	{to: "builtin", except: []string{"cmd", "host", "builtin"}, why: "only programs choose what is built in"},
	{from: "host", to: "google.golang.org/grpc/codes", except: statusCodePackages, why: "status codes are chosen once, where calls arrive"},
	{from: "host", to: "google.golang.org/grpc/status", except: statusCodePackages, why: "status codes are chosen once, where calls arrive"},
	{from: "host/store", to: "host/service", why: "the store and its tests are independent of the records in it"},
	{from: "internal/spec/limits", to: "host", why: "every layer imports limits"},
	{from: "host/internal/refusal", to: "host", why: "every layer imports refusal"},
	{from: "proto", to: "host", why: "clients import the messages"},
	{from: "internal", to: "host", except: []string{"internal/testing/systest"}, why: "the SDK and the plugins import these packages"},
	{from: "cmd/dona/internal/server", to: "github.com/spf13", why: "a command parses flags, and passes a configuration to its server"},
}

func below(dir, prefix string) bool {
	return prefix == "" || dir == prefix || strings.HasPrefix(dir, prefix+"/")
}

func TestForbiddenImports(t *testing.T) {
	for dir, p := range packages(t) {
		for _, rule := range forbiddenImports {
			if !below(dir, rule.from) || slices.ContainsFunc(rule.except, func(e string) bool { return below(dir, e) }) {
				continue
			}
			to := rule.to
			if !strings.Contains(strings.Split(to, "/")[0], ".") {
				to = module + "/" + to
			}
			for imported, files := range p.imports {
				if !below(imported, to) || below(module+"/"+dir, to) {
					continue
				}
				for _, file := range files {
					if strings.HasSuffix(file, "_test.go") && !strings.HasPrefix(rule.to, "host") && rule.to != "plugins" {
						continue // only the rules about host and plugins apply to tests
					}
					t.Errorf("%s imports %s: %s", file, imported, rule.why)
				}
			}
		}
	}
}

// importers lists the only packages whose non-test files may import a package. Both are
// regular expressions for a whole directory name.
var importers = []struct{ of, are, why string }{
	{`cmd/dona/internal/command/.+`, `cmd/dona/internal/cli`, "command groups are independent; shared code belongs in cliapp"},
	{`cmd/dona/internal/cliapp(/.+)?`, `cmd/dona/internal/(cli|cliapp/.+|command/.+)`, "only commands know about flags and exit codes"},
	{`cmd/dona/internal/server/.+`, `cmd/dona/internal/(command|server)/.+`, "only commands start servers"},
	{`host`, `cmd/dona-host|examples/.+`, "package host only connects the components"},
	{`host/internal/(wiring/(auditjobs|hostidentity|httpserver|pluginadapter|pluginadmin|servicejobs)|support/memusage)`, `host`, "package host connects its parts"},
	{`host/wiring/(hoststore|loop)`, `host|host/wiring/(auditjobs|host\w+|httpserver|pluginadmin|servicejobs)`, "a component gets a store.Store and has a Run method"},
	{`host/internal/testwait`, ``, "it is for tests"},
	{`host/api/httpapi`, `host/api`, "only package api registers handlers"},
	{`host/internal/api/(admission|authz|rpcstatus)`, `host/api|host/internal/api/(admission|httpapi)`, "calls are admitted once, and components get only an actor's name"},
	{`(cmd/)?internal/testing/systest(/.+)?`, `internal/testing/e2e/.+`, "it is for tests"},
}

func TestImporters(t *testing.T) {
	all := packages(t)
	for _, rule := range importers {
		of, are := regexp.MustCompile("^"+module+"/("+rule.of+")$"), regexp.MustCompile("^("+rule.are+")$")
		used := false
		for dir, p := range all {
			for imported, files := range p.imports {
				if !of.MatchString(imported) {
					continue
				}
				used = true
				for _, file := range files {
					if !are.MatchString(dir) && !strings.HasSuffix(file, "_test.go") {
						t.Errorf("%s imports %s: %s", file, imported, rule.why)
					}
				}
			}
		}
		if !used {
			t.Errorf("nothing imports %s; update or remove its rule", rule.of)
		}
	}
}

func TestOnlyTheHostLinksRedis(t *testing.T) {
	for _, program := range []string{"dona", "proxy-gateway", "proxy-checker"} {
		if strings.Contains(output(t, "go", "list", "-deps", "./cmd/"+program), "github.com/redis/") {
			t.Errorf("%s depends on the Redis client, which adds megabytes to it", program)
		}
	}
}

func TestSDKLinksNoHostDependencies(t *testing.T) {
	deps := output(t, "go", "list", "-deps", "./sdk/dona")
	for _, unwanted := range []string{"/internal/spec/backend", "/proto/state/", "/proto/plugin/"} {
		if strings.Contains(deps, module+unwanted) {
			t.Errorf("the SDK depends on %s, which applications would have to download and link", unwanted)
		}
	}
}
