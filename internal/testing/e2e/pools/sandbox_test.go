//go:build linux

// Package pools tests dona pool and the proxy pool guides as a user runs them: in a
// shell, against real proxies.
package pools

import (
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
)

func TestMain(m *testing.M) { shell.Main(m) }

// sandbox adds proxies and their clients to a shell.Sandbox.
type sandbox struct{ *shell.Sandbox }

func newSandbox(t *testing.T, tools ...string) *sandbox { return &sandbox{shell.New(t, tools...)} }
