//go:build linux

// Package scripts runs short user scripts against the real programs. Each has a legitimate input
// that resembles a mistake, or a sequence of commands that the manual describes.
package scripts

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestScripts(t *testing.T) {
	systest.Long(t)
	programs := systest.Programs(t)
	root, err := filepath.Abs("../../../..")
	systest.Must(t, err)
	testscript.Run(t, testscript.Params{
		Dir:      "testdata",
		Deadline: time.Now().Add(15 * patience),
		Cmds:     commands,
		Setup: func(env *testscript.Env) error {
			env.Values[testKey{}] = t
			env.Setenv("PATH", programs+string(os.PathListSeparator)+env.Getenv("PATH"))
			env.Setenv("SOURCE", root)
			// npm requires the user's registry settings and cache.
			env.Setenv("USER_HOME", os.Getenv("HOME"))
			env.Setenv("NODE_EXTRA_CA_CERTS", os.Getenv("NODE_EXTRA_CA_CERTS"))
			return nil
		},
	})
}
