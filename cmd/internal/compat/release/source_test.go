//go:build compat

package release

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

type release struct{ version, commit string }

// releases returns every release, oldest first.
func releases(t *testing.T) (all []release) {
	t.Helper()
	for pair := range strings.FieldsSeq(os.Getenv("COMPAT_RELEASES")) {
		version, commit, _ := strings.Cut(pair, "=")
		all = append(all, release{version, commit})
	}
	if len(all) == 0 {
		t.Fatal("COMPAT_RELEASES is not set; run make compat")
	}
	return all
}

// extracted reports whether .ci/compat has provided the release's source for this run.
func (r release) extracted() bool { return strings.Contains(os.Getenv("COMPAT_SELECTED"), r.commit) }

// source returns the directory of the release's source, which all checkouts share.
func (r release) source() string { return filepath.Join(os.Getenv("COMPAT_SOURCES"), r.commit) }

// output runs a program in dir and returns its standard output.
func output(t *testing.T, dir, program string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, &stderr)
	}
	return string(out)
}
