// Package browsertest starts the installed browser for a test.
package browsertest

import (
	"errors"
	"testing"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser/chromium"
)

// Program skips the test under -short, or if no browser is installed.
func Program(t *testing.T) string {
	t.Helper()
	if testing.Short() {
		t.Skip("long test")
	}
	program, err := browser.Find()
	if err != nil {
		t.Skip("missing tool: chromium")
	}
	return program
}

// Start returns a browser that stops with the test.
func Start(t *testing.T) browser.Browser {
	t.Helper()
	b, err := chromium.Launch(t.Context(), Program(t))
	if errors.Is(err, chromium.ErrNoSandbox) {
		b, err = chromium.LaunchWithoutSandbox(t.Context(), Program(t))
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(b.Close)
	return b
}
