//go:build linux

package mtls

import (
	"regexp"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
)

var savedFile = regexp.MustCompile("(?ms)Save this as `([^`]+)`:\n\n```\\w+\n(.*?)^```")

// TestGuides follows the SDK guide and then the guide to mTLS, which continues it.
func TestGuides(t *testing.T) {
	s := shell.New(t, "go", "python3", "curl", "nginx")
	pages := s.Page("docs/guides/go-sdk.md") + s.Page("docs/guides/mtls.md")
	pages = strings.ReplaceAll(pages, "/path/to/dodona", s.Checkout("."))
	pages = savedFile.ReplaceAllString(pages, "\n```sh\nmkdir -p $$(dirname $1); cat >$1 <<'EOF'\n${2}EOF\n```")
	// The checkout's own modules are in the cache, so the commands require no network. Like the guide's
	// go mod tidy, this one also fetches what the tests of those modules import.
	modules := strings.TrimSpace(s.Sh("go -C %q mod tidy -diff >&2; go env GOMODCACHE", s.Checkout(".")))
	s.Export("GOPROXY=file://"+modules+"/cache/download", "GOSUMDB=off", "XDG_STATE_HOME="+s.Path("state"))
	s.RunBlocks("the guides to the SDK and to mTLS", pages)
}
