package plugintest

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// Run runs each check as a subtest of t. A failure reports the problem and a suggested fix.
func Run(t *testing.T, target Target) {
	t.Helper()
	report, err := Test(t.Context(), target)
	if err != nil {
		t.Fatal(err)
	}
	report.Tell(t)
}

// Tell reports each result as a subtest of t, as [Run] does. Use it with [Test] to check
// several targets concurrently.
func (r *Report) Tell(t *testing.T) {
	t.Helper()
	for _, x := range r.Results {
		t.Run(x.Check, func(t *testing.T) {
			if x.warning != "" {
				t.Log("warning: " + x.warning)
			}
			if x.output != "" {
				t.Log("stderr:\n" + x.output)
			}
			switch x.Status {
			case Failed:
				t.Errorf("expected: %s\ngot: %s\nfix: %s", x.Promise, x.Problem, x.Do)
			case Skipped:
				t.Skip(x.Problem)
			}
		})
	}
	lines := r.Lines()
	t.Log(lines[len(lines)-1])
}

// Build compiles the Go program in the directory folder into t.TempDir and returns its path. It
// uses the go command on the PATH, and disables cgo unless CGO_ENABLED is set.
func Build(t testing.TB, folder string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "plugin")
	cmd := exec.Command("go", "build", "-o", path, ".")
	cmd.Dir = folder
	cmd.Env = append([]string{"CGO_ENABLED=0"}, os.Environ()...)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("go build in %s: %v\n%s", folder, err, out)
	}
	return path
}
