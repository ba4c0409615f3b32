//go:build compat

// Package scripts runs user scripts that worked on a release against the current programs, and
// against that release as a control. The scripts in testdata/VERSION are add-only: if one fails,
// repair the product. Lines with the condition [current] are skipped in the control.
package scripts

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
)

func TestScripts(t *testing.T) {
	current := os.Getenv("COMPAT_CURRENT")
	root, err := filepath.Abs("../../../..")
	if current == "" || err != nil {
		t.Fatalf("run this test with .ci/compat: %v", err)
	}
	commits := map[string]string{}
	for release := range strings.FieldsSeq(os.Getenv("COMPAT_RELEASES")) {
		version, commit, _ := strings.Cut(release, "=")
		commits[version] = commit
	}
	dirs, err := os.ReadDir("testdata")
	if err != nil {
		t.Fatal(err)
	}
	for _, dir := range dirs {
		version := dir.Name()
		if commits[version] == "" {
			t.Fatalf("testdata/%s is not named after a release", version)
		}
		released := filepath.Join(os.Getenv("COMPAT_BUILDS"), commits[version], "bin")
		source := filepath.Join(os.Getenv("COMPAT_SOURCES"), commits[version])
		built := strings.Contains(os.Getenv("COMPAT_SELECTED"), commits[version])
		t.Run(version+"-current", func(t *testing.T) { run(t, runnable(t, version, built), released, current, root) })
		t.Run(version+"-control", func(t *testing.T) {
			if !built {
				t.Skip(notBuilt)
			}
			run(t, runnable(t, version, built), released, released, source)
		})
	}
}

const notBuilt = "requires an older release (run make compat RELEASES=all)"

// runnable returns the scripts of a release. Unless the release is built, it skips those that
// start its programs.
func runnable(t *testing.T, version string, built bool) (files []string) {
	entries, err := os.ReadDir(filepath.Join("testdata", version))
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range entries {
		file := filepath.Join("testdata", version, entry.Name())
		script, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if !built && strings.Contains(string(script), "$RELEASED") {
			t.Run(strings.TrimSuffix(entry.Name(), ".txt"), func(t *testing.T) { t.Skip(notBuilt) })
			continue
		}
		files = append(files, file)
	}
	return files
}

// run runs the scripts of a release with the programs in tested, which were built from source.
func run(t *testing.T, files []string, released, tested, source string) {
	if len(files) == 0 {
		t.Skip(notBuilt)
	}
	t.Parallel()
	testscript.Run(t, testscript.Params{
		Files:     files,
		Deadline:  time.Now().Add(5 * patience),
		Cmds:      commands,
		Condition: func(name string) (bool, error) { return name == "current" && tested != released, nil },
		Setup: func(env *testscript.Env) error {
			env.Values[testKey{}] = t
			env.Setenv("PATH", tested+string(os.PathListSeparator)+env.Getenv("PATH"))
			env.Setenv("RELEASED", released)
			env.Setenv("SOURCE", source)
			// npm requires the user's registry settings and cache.
			env.Setenv("USER_HOME", os.Getenv("HOME"))
			env.Setenv("NODE_EXTRA_CA_CERTS", os.Getenv("NODE_EXTRA_CA_CERTS"))
			return nil
		},
	})
}
