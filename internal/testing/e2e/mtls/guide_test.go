//go:build linux

package mtls

import (
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
)

// The page on mTLS continues the one on other languages.
func TestGuideForAnyLanguage(t *testing.T) {
	const first, second = "docs/services/other-languages.md", "docs/services/mtls.md"
	s := shell.New(t, "python3", "curl")
	s.RunBlocks(first+" and "+second, shell.WithFiles(s.Page(first)+s.Page(second)))
}

func TestGuideToDatabases(t *testing.T) {
	const page = "docs/services/databases.md"
	s := shell.New(t, "python3", "redis-server", "redis-cli")
	s.RunBlocks(page, s.Page(page))
}

func TestGuideToTheSDK(t *testing.T) {
	const page = "docs/services/go.md"
	s := shell.New(t, "go", "python3", "curl")
	s.RunBlocks(page, s.WithSDK(shell.WithFiles(s.Page(page)), s.Checkout(".")))
}
