//go:build linux

package mtls

import (
	"regexp"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
)

var savedFile = regexp.MustCompile("(?ms)Save this as `([^`]+)`:\n\n```\\w+\n(.*?)^```")

// withFiles returns a page in which commands save the files that it shows.
func withFiles(page string) string {
	return savedFile.ReplaceAllString(page, "\n```sh\nmkdir -p $$(dirname $1); cat >$1 <<'EOF'\n${2}EOF\n```")
}

// The page on mTLS continues the one on other languages.
func TestGuideForAnyLanguage(t *testing.T) {
	const first, second = "docs/services/other-languages.md", "docs/services/mtls.md"
	s := shell.New(t, "python3", "curl", "redis-server", "redis-cli")
	s.RunBlocks(first+" and "+second, withFiles(s.Page(first)+s.Page(second)))
}

func TestGuideToTheSDK(t *testing.T) {
	const page = "docs/services/go.md"
	s := shell.New(t, "go", "python3", "curl")
	pages := withFiles(strings.ReplaceAll(s.Page(page), "/path/to/dodona", s.Checkout(".")))
	// The checkout's own modules are in the cache, so the commands require no network. Like the guide's
	// go mod tidy, this one also fetches what the tests of those modules import.
	modules := strings.TrimSpace(s.Sh("go -C %q mod tidy -diff >&2; go env GOMODCACHE", s.Checkout(".")))
	s.Export("GOPROXY=file://"+modules+"/cache/download", "GOSUMDB=off", "XDG_STATE_HOME="+s.Path("state"))
	s.RunBlocks(page, pages)
}
