//go:build compat

package release

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/dodona-project/dodona"

// TestAPI checks that the Go API of every release still exists, and that only supported
// packages have gained exported names since the last one.
func TestAPI(t *testing.T) {
	all := releases(t)
	apidiff := strings.TrimSpace(output(t, root, "go", "tool", "-modfile=.ci/tools/go.mod", "-n", "apidiff"))
	current := filepath.Join(t.TempDir(), "api")
	output(t, root, apidiff, "-m", "-w", current, module)
	for i, r := range all {
		t.Run(r.version, func(t *testing.T) {
			if !r.extracted() {
				t.Skip("requires an older release (run make compat RELEASES=all)")
			}
			report := output(t, root, apidiff, "-m", releasedAPI(t, apidiff, r), current)
			incompatible, compatible, _ := strings.Cut(strings.TrimPrefix(report, "Incompatible changes:\n"), "Compatible changes:\n")
			expectListed(t, entries(incompatible), "testdata/api-"+r.version+".txt", "these changes break the Go API of "+r.version)
			if i == len(all)-1 {
				expectListed(t, unsupportedNames(t, compatible), "testdata/exported.txt",
					"these names are new outside the supported packages; unexport them or move them to an internal package")
			}
		})
	}
}

// releasedAPI returns the cached file that describes a release's API, and writes it if it is missing.
func releasedAPI(t *testing.T, apidiff string, r release) string {
	dir := filepath.Join(os.Getenv("COMPAT_BUILDS"), r.commit)
	file := filepath.Join(dir, "api")
	if _, err := os.Stat(file); err == nil {
		return file
	}
	must(t, os.MkdirAll(dir, 0o755))
	partial, err := os.CreateTemp(dir, "partial-") // another checkout may be writing one too
	must(t, err)
	must(t, partial.Close())
	output(t, r.source(), apidiff, "-m", "-w", partial.Name(), module)
	must(t, os.Rename(partial.Name(), file))
	return file
}

var addedName = regexp.MustCompile(`(?m)^- \./(([^.\s]+)\..+): added$`)

// unsupportedNames returns the names that an apidiff report adds to public packages that
// are neither supported nor generated. TestPublicPackages rejects new packages.
func unsupportedNames(t *testing.T, report string) (names []string) {
	unsupported := entries(read(t, root+"/internal/repocheck/testdata/other-packages.txt"))
	for _, match := range addedName.FindAllStringSubmatch(report, -1) {
		if name, pkg := match[1], match[2]; slices.Contains(unsupported, pkg) && pkg != "proto/state/v1" {
			names = append(names, name)
		}
	}
	return names
}

// expectListed fails unless the file has exactly the lines in got.
func expectListed(t *testing.T, got []string, file, problem string) {
	t.Helper()
	listed := entries(read(t, file))
	path := "cmd/internal/compat/release/" + file
	if unlisted := without(got, listed); len(unlisted) > 0 {
		t.Errorf("%s (exceptions are in %s):\n%s", problem, path, strings.Join(unlisted, "\n"))
	}
	if stale := without(listed, got); len(stale) > 0 {
		t.Errorf("remove these lines from %s:\n%s", path, strings.Join(stale, "\n"))
	}
}

func without(lines, others []string) []string {
	return slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return slices.Contains(others, line) })
}

// entries returns the lines of text, except for comments and empty lines.
func entries(text string) []string {
	return slices.DeleteFunc(strings.Split(text, "\n"), func(line string) bool { return line == "" || line[0] == '#' })
}
