//go:build linux

// Package api tests service files, flags, OFREP, xDS and access to the hosts' APIs, with the dona
// command and other people's clients.
package api

import (
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
)

func TestMain(m *testing.M) { shell.Main(m) }

// sandbox adds this package's fixtures to a shell.Sandbox.
type sandbox struct{ shell.Sandbox }

func newSandbox(t *testing.T, tools ...string) *sandbox { return &sandbox{*shell.New(t, tools...)} }
