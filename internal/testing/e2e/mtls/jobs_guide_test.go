//go:build linux

package mtls

import (
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
)

func TestGuideToJobs(t *testing.T) {
	const page = "docs/services/jobs.md"
	s := shell.New(t, "python3", "redis-server", "redis-cli")
	s.RunBlocks(page, s.Page(page))
}
