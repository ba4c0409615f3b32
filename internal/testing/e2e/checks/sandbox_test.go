//go:build linux

// Package checks tests the scripts and plugins with which users check releases, probe endpoints
// and balance calls.
package checks

import (
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
)

func TestMain(m *testing.M) { shell.Main(m) }

// sandbox adds this package's fixtures to a shell.Sandbox.
type sandbox struct{ shell.Sandbox }

func newSandbox(t *testing.T, tools ...string) *sandbox { return &sandbox{*shell.New(t, tools...)} }
