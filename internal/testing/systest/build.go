package systest

import (
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

const module = "github.com/dodona-project/dodona"

var (
	packageDir, _ = os.Getwd() // before a test changes it
	builds        sync.Map     // package pattern → func() (dir string, err error)
)

// Programs returns the directory of the programs under test: $SYSTEST_BIN, or a
// build of the working tree that all test packages share. Do not write to it.
func Programs(t testing.TB) string {
	t.Helper()
	dir := os.Getenv("SYSTEST_BIN")
	if dir == "" {
		return buildOnce(t, "cmd/...")
	}
	if !filepath.IsAbs(dir) {
		t.Fatalf("SYSTEST_BIN must be an absolute path, got %q", dir)
	}
	return dir
}

// Build returns the path of a shared build of another main package, given by its
// directory in the repository, such as "examples/ingress".
func Build(t testing.TB, pkg string) string {
	t.Helper()
	return filepath.Join(buildOnce(t, pkg), path.Base(pkg))
}

func buildOnce(t testing.TB, pattern string) string {
	t.Helper()
	once, _ := builds.LoadOrStore(pattern, sync.OnceValues(func() (string, error) { return build(pattern) }))
	dir, err := once.(func() (string, error))()
	Must(t, err)
	return dir
}

// build links the programs that are out of date into .cache/systest, with the
// faults tag and the race detector if the test has them.
func build(pattern string) (string, error) {
	list := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", module)
	list.Dir = packageDir
	out, err := list.Output()
	if err != nil {
		return "", fmt.Errorf("go list: %w", err)
	}
	root, tags, variant := strings.TrimSpace(string(out)), "", "default"
	if Faults {
		tags, variant = "faults", "faults"
	}
	race := "-race=false"
	if info, ok := debug.ReadBuildInfo(); ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		race, variant = "-race", variant+"-race"
	}
	dir := filepath.Join(root, ".cache/systest", variant, strings.TrimSuffix(pattern, "/..."))
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	lock, err := os.Open(dir)
	if err != nil {
		return "", err
	}
	defer lock.Close()
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX); err != nil {
		return "", err
	}
	// Version control data would relink the programs whenever any file changes.
	cmd := exec.Command("go", "build", "-tags="+tags, race, "-buildvcs=false", "-ldflags=-s -w", "-o", dir+"/", "./"+pattern)
	// With its work directory on the same file system, go build replaces a program
	// by renaming, so a concurrent run never finds it missing or half written.
	cmd.Dir, cmd.Env = root, append(os.Environ(), "GOTMPDIR="+filepath.Join(root, ".cache/systest"))
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("go build %s: %w\n%s", pattern, err, out)
	}
	return dir, nil
}
