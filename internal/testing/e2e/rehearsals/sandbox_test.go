//go:build linux

// Package rehearsals tests dona compare and the rehearsal of a release, against real sites.
package rehearsals

import (
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
)

func TestMain(m *testing.M) { shell.Main(m) }

// sandbox adds this package's fixtures to a shell.Sandbox.
type sandbox struct{ shell.Sandbox }

func newSandbox(t *testing.T, tools ...string) *sandbox { return &sandbox{*shell.New(t, tools...)} }
