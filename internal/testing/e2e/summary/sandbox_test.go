//go:build linux

// Package summary tests the summary of a release, and runs the commands that it offers.
package summary

import (
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
)

func TestMain(m *testing.M) { shell.Main(m) }

// sandbox adds this package's fixtures to a shell.Sandbox.
type sandbox struct{ shell.Sandbox }

func newSandbox(t *testing.T, tools ...string) *sandbox { return &sandbox{*shell.New(t, tools...)} }
