//go:build compat

package release

import (
	"archive/tar"
	"cmp"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// harnessEdits make the release's tests use newer programs. They change no expectation.
var harnessEdits = []correction{
	// The scripts find dona on PATH instead of running the test binary under that name.
	{File: "cmd/dona/internal/cli/main_test.go", Old: `"dona": func()`, New: `"released-dona": func()`},
	// JSON output may gain fields.
	{File: "cmd/internal/systest/cli/sandbox_test.go", Old: "protojson.Unmarshal(", New: "protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal("},
	{File: "cmd/internal/systest/verdict/django_test.go", Old: "protojson.Unmarshal(", New: "protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal("},
}

// newWarnings exempt one warning each from a test that expects none. Input that was accepted may
// get a warning, if the list of changes has it. The test still checks the exit code.
var newWarnings []correction

// missingFeatures remove the expectation that a command fails because the release could not do
// what it asks. No script that worked can depend on such a failure.
var missingFeatures []correction

// quickTests cover the most commands and file formats in the least time.
const quickTests = "^Test(Scripts|AgainstTheHost|StoreAgainstTheHost|DeclarativeGuide|ServiceFileDirectories|ServiceFileEdits|ValueFlagCommands)$"

// TestReleasedTests runs the last release's CLI scripts and system tests against the current
// programs, or those in SYSTEST_BIN. It omits fault injection and the soak test.
func TestReleasedTests(t *testing.T) {
	all := releases(t)
	last := all[len(all)-1]
	source := last.source()
	lockSource(t, last)
	editTests(t, last)

	// The slowest package starts first.
	run, packages := quickTests, []string{"./cmd/internal/systest/cli", "./cmd/dona/internal/cli"}
	if !testing.Short() {
		run = "."
		dirs, err := os.ReadDir(filepath.Join(source, "cmd/internal/systest"))
		must(t, err)
		for _, dir := range dirs {
			if dir.IsDir() && dir.Name() != "soak" {
				packages = append(packages, "./cmd/internal/systest/"+dir.Name())
			}
		}
	}
	flags := []string{"released-tests", os.Getenv("COMPAT_GCFLAGS"), "-timeout=30m", "-p=3", "-parallel=4", "-run", cmp.Or(os.Getenv("RUN"), run)}
	// This test calls the release's own CLI in process, and requires that PATH has no dona-host.
	flags = append(flags, "-skip=^TestEveryCommandAnswersInJSON$")
	programs := cmp.Or(os.Getenv("SYSTEST_BIN"), os.Getenv("COMPAT_CURRENT"))
	cmd := exec.CommandContext(t.Context(), root+"/.ci/test", append(flags, packages...)...)
	cmd.Env = append(os.Environ(), "TEST_MODULE="+source, "SYSTEST_BIN="+programs, "PATH="+programs+":"+os.Getenv("PATH"))
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	if err := cmd.Run(); err != nil {
		t.Errorf("the tests of %s fail: %v\nRestore the behavior. If only the wording of a message changed, add it to cmd/internal/compat/release/testdata/corrections.yaml.", last.version, err)
	}
}

// lockSource keeps other checkouts from editing the release's tests until t ends.
func lockSource(t *testing.T, r release) {
	dir, err := os.Open(r.source())
	must(t, err)
	t.Cleanup(func() { must(t, dir.Close()) })
	must(t, syscall.Flock(int(dir.Fd()), syscall.LOCK_EX))
}

// editTests makes the cached source equal to the release with this checkout's edits. It writes
// only the files that differ, because another checkout may be compiling the others.
func editTests(t *testing.T, r release) {
	files := releasedFiles(t, r)
	for _, edit := range slices.Concat(harnessEdits, newWarnings, missingFeatures) {
		text, err := edit.replace(files[edit.File])
		must(t, err)
		files[edit.File] = text
	}
	for _, c := range corrections(t) {
		text, err := c.apply(files[c.File])
		must(t, err)
		files[c.File] = text
	}
	for name, text := range files {
		path := filepath.Join(r.source(), name)
		if read(t, path) != text {
			must(t, os.WriteFile(path, []byte(text), 0o600))
		}
	}
}

// releasedFiles returns the contents of a release's regular files by name.
func releasedFiles(t *testing.T, r release) map[string]string {
	files := map[string]string{}
	archive := tar.NewReader(strings.NewReader(output(t, root, "git", "archive", r.commit)))
	for {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return files
		}
		must(t, err)
		if header.Typeflag == tar.TypeReg {
			text, err := io.ReadAll(archive)
			must(t, err)
			files[header.Name] = string(text)
		}
	}
}
