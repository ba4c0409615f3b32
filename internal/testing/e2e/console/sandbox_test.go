//go:build linux

// Package console tests the web console in Chromium, against real hosts.
package console

import (
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
)

func TestMain(m *testing.M) { shell.Main(m) }

// sandbox adds this package's fixtures to a shell.Sandbox.
type sandbox struct{ shell.Sandbox }

func newSandbox(t *testing.T, tools ...string) *sandbox { return &sandbox{*shell.New(t, tools...)} }
