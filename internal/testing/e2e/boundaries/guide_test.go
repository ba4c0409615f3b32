//go:build linux

package boundaries

import (
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
)

func TestGuide(t *testing.T) {
	const page = "docs/services/residency.md"
	s := shell.New(t, "python3", "curl", "script", "stty")
	s.RunOnTerminal(page, s.Page(page))
}

// The page's commands for openssl run in package sdk/attest.
func TestAuditGuide(t *testing.T) {
	const page = "docs/services/audit.md"
	s := shell.New(t, "curl")
	text := s.Section(page, "Fetch and verify an attestation") + s.Section(page, "Feed a SIEM")
	s.RunBlocks(page, strings.ReplaceAll(text, "127.0.0.1:7602", "$DONA_HTTP_LISTEN"))
}
