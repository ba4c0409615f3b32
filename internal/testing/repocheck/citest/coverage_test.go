//go:build linux

package citest

import (
	"go/build"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestTableNamesRealPathsAndTargets(t *testing.T) {
	makefile := read(t, root+"/Makefile")
	owners := map[string]string{}
	for _, s := range table(t) {
		if s.target != "-" && !strings.Contains(makefile, "\n"+s.target+":") {
			t.Errorf("suite %s: make has no target %s", s.name, s.target)
		}
		for _, name := range s.paths {
			if other, listed := owners[name]; listed {
				t.Errorf("%s belongs to the suites %s and %s", name, other, s.name)
			}
			owners[name] = s.name
			if _, err := os.Stat(filepath.Join(root, name)); err != nil || path.Clean(name) != name {
				t.Errorf("suite %s: %s does not exist, or is not a clean path", s.name, name)
			}
		}
	}
}

// otherTests are the tests that a make target of their own runs, by directory and build tag.
var otherTests = []struct{ dirs, tag, target string }{
	{"internal/testing/compat/...", "compat", "compat"},
	{"cmd/dona-kube/...", "", "test-kubernetes"},
	{".ci/dist", "", "test-dist"},
	{".ci/dist/acceptance", "", "test-dist"},
	{".ci/dist/acceptance", "systemd", "test-setup"},
	{".ci/tools/apicheck", "", "lint"},
	{".ci/tools/conditions", "", "lint"},
}

var testFunction = regexp.MustCompile(`(?m)^func (Test|Fuzz|Example|Benchmark)`)

// A test in a new module, or behind a new build tag, would otherwise never run.
func TestEveryTestFileBelongsToTheFixedRunOrASuite(t *testing.T) {
	if _, err := os.Stat(root + "/.git"); err != nil {
		t.Skip("not a git checkout")
	}
	suites := suiteNames(t)
	inSuite := map[string]bool{}
	for line := range strings.Lines(output(t, root, "bash", ".ci/run", "--files")) {
		suite, file, _ := strings.Cut(strings.TrimSpace(line), "\t")
		inSuite[file] = slices.Contains(suites, suite)
	}
	targets := slices.Clone(fixedTargets)
	for _, s := range table(t) {
		targets = append(targets, s.target)
	}
	files := output(t, root, "git", "ls-files", "--cached", "--others", "--exclude-standard", "*_test.go", ":!*/testdata/*")
	for file := range strings.FieldsSeq(files) {
		source, err := os.ReadFile(filepath.Join(root, file))
		if err != nil || !testFunction.Match(source) {
			continue // deleted but not committed yet, or only helpers
		}
		dir := path.Dir(file)
		runs := inSuite[file] && builds(t, file, "faults")
		for _, other := range otherTests {
			parent, recursive := strings.CutSuffix(other.dirs, "/...")
			covered := dir == parent || recursive && strings.HasPrefix(dir, parent+"/")
			if covered && slices.Contains(targets, other.target) {
				runs = runs || builds(t, file, other.tag)
			}
		}
		if !runs {
			t.Errorf("no step of .ci/run runs %s", file)
		}
	}
}

func TestTheWorkflowIsValid(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	if _, err := exec.LookPath("actionlint"); err != nil {
		t.Skip("missing tool: actionlint")
	}
	if out, err := exec.Command("actionlint", root+"/.github/workflows/ci.yml").CombinedOutput(); err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
}

// builds also accepts the variants of a file for other platforms, the race detector and no tag.
func builds(t *testing.T, file, tag string) bool {
	for _, system := range []string{"linux", "darwin", "windows"} {
		for _, tags := range [][]string{{tag}, {tag, "race"}, nil} {
			context := build.Default
			context.GOOS, context.BuildTags = system, tags
			matches, err := context.MatchFile(filepath.Split(filepath.Join(root, file)))
			must(t, err)
			if matches {
				return true
			}
		}
	}
	return false
}

func TestRaceDependentPackagesAlsoRunWithoutTheDetector(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	// The first has a file for the detector, and the second imports a package that has one.
	got := output(t, root, "bash", ".ci/race-independent", "./sdk/worker", "./cmd/dona/internal/proxy", "./internal/process/backoff")
	if want := "github.com/dodona-project/dodona/internal/process/backoff\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
