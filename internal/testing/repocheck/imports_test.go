package repocheck

import (
	"regexp"
	"strings"
	"testing"
)

const (
	// servers are the packages that the CLI's long-running commands start.
	servers  = `cmd/dona/internal/(agent|demo|poolserve|proxy|register|sidecar|ui)(/.+)?`
	anywhere = `.+`
)

// importRules lists the limits that the order of imports does not imply. Among the packages that
// match in, only the non-test files of those that match only may import what matches of. All three
// are regular expressions for a whole directory, or for an import path of another module.
var importRules = []struct{ of, in, only, why string }{
	{`github.com/envoyproxy/.+`, anywhere, `host/api(/xds)?`, "the xDS types add megabytes to a program"},
	{`google.golang.org/grpc/xds(/.+)?`, anywhere, ``, "the xDS client adds megabytes to a program"},
	{`google.golang.org/grpc/(codes|status)`, `host(/.+)?`, `host/api(/(admission|httpapi|rpcstatus))?`, "status codes are chosen once, where calls arrive"},
	{`github.com/spf13/.+`, servers, ``, "a command parses flags, and passes a configuration to its server"},
	{`cmd/dona/internal/command/.+`, anywhere, `cmd/dona/internal/cli`, "command groups are independent; shared code belongs in cliapp"},
	{servers, anywhere, `cmd/dona/internal/command/.+|` + servers, "only commands start servers"},
	{`builtin(/.+)?`, anywhere, `builtin(/.+)?|cmd/.+|host/wiring/.+`, "only programs and the wiring choose what is built in"},
	{`host`, anywhere, `cmd/dona-host|examples/.+`, "package host only connects the components"},
	{`host/wiring/(auditjobs|hostidentity|httpserver|pluginadmin|servicejobs)|host/plugins/adapter|host/internal/memusage`, anywhere, `host`, "package host connects its parts"},
	{`host/wiring/(hoststore|loop)`, anywhere, `host|host/wiring/.+`, "a component gets a store.Store and has a Run method"},
	{`host/api/httpapi`, anywhere, `host/api`, "only package api registers handlers"},
	{`host/api/(admission|authz|rpcstatus)`, anywhere, `host/api(/(admission|httpapi))?`, "calls are admitted once, and components get only an actor's name"},
	{`host/internal/testwait`, anywhere, ``, "it is for tests"},
	{`internal/testing/systest(/.+)?`, anywhere, `internal/testing/e2e/.+`, "it is for tests"},
}

func below(dir, prefix string) bool {
	return dir == prefix || strings.HasPrefix(dir, prefix+"/")
}

func whole(pattern string) *regexp.Regexp { return regexp.MustCompile("^(" + pattern + ")$") }

func TestImportRules(t *testing.T) {
	all := packages(t)
	for _, rule := range importRules {
		of, in, only := whole(rule.of), whole(rule.in), whole(rule.only)
		used := false
		for dir, p := range all {
			for imported, files := range p.imports {
				if target, _ := directoryOf(imported); !of.MatchString(target) {
					continue
				}
				used = true
				if !in.MatchString(dir) || only.MatchString(dir) {
					continue
				}
				for _, file := range files {
					if !strings.HasSuffix(file, "_test.go") {
						t.Errorf("%s imports %s: %s", file, imported, rule.why)
					}
				}
			}
		}
		domain, _, _ := strings.Cut(rule.of, "/")
		otherModule := strings.Contains(domain, ".")
		if !used && !otherModule {
			t.Errorf("nothing imports %s; update or remove its rule", rule.of)
		}
	}
}

// What a program or library must not link, because it never runs it.
const (
	redis      = `github.com/redis/.+`
	envoy      = `github.com/envoyproxy/.+`
	browser    = `github.com/chromedp/.+`
	cloudLogin = `github.com/aws/.+|golang.org/x/oauth2`
	verdicts   = `internal/evidence/(judge|comparison)|host/release/.+`
	storage    = `host/store|proto/state/.+`
)

var unlinked = map[string][]string{
	"cmd/dona":          {redis, envoy, cloudLogin, `host/api`, `builtin`},
	"cmd/dona-host":     {`github.com/spf13/.+`, `sdk/dona`, `internal/ingress`},
	"cmd/proxy-checker": {redis, envoy, browser, cloudLogin, verdicts, storage, `builtin/(analysis|strategy)/.+`, `sdk/dona`},
	"cmd/proxy-gateway": {redis, envoy, browser, cloudLogin, verdicts, storage, `builtin(/.+)?`, `plugins`, `sdk/dona`},
	"sdk/dona":          {cloudLogin, verdicts, storage, `internal/spec/backend`, `proto/plugin/.+`, `github.com/prometheus/.+`, `go.opentelemetry.io/.+`},
	"sdk/plugin":        {cloudLogin, verdicts, storage, `internal/client(/.+)?`, `github.com/prometheus/.+`},
}

func TestNothingLinksWhatItNeverRuns(t *testing.T) {
	for dir, patterns := range unlinked {
		unwanted := whole(strings.Join(patterns, "|"))
		for dependency := range strings.FieldsSeq(output(t, "go", "list", "-deps", "./"+dir)) {
			if name, _ := directoryOf(dependency); unwanted.MatchString(name) {
				t.Errorf("%s links %s, which it never runs", dir, name)
			}
		}
	}
}
