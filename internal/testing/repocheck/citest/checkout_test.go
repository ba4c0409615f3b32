//go:build linux

// Package citest tests that .ci/run runs the right checks, and that every test belongs to one of them.
package citest

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const root = "../../../.."

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(name)
	must(t, err)
	return string(text)
}

func output(t *testing.T, dir, program string, args ...string) string {
	t.Helper()
	if _, err := exec.LookPath(program); err != nil {
		t.Skip("missing tool: " + program)
	}
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Stderr = dir, os.Stderr
	out, err := cmd.Output()
	must(t, err)
	return string(out)
}

type suite struct {
	name, target string
	paths        []string
}

// table returns the rows of .ci/suites.
func table(t *testing.T) (suites []suite) {
	for line := range strings.Lines(read(t, root+"/.ci/suites")) {
		fields := strings.Fields(line)
		switch {
		case len(fields) == 0 || line[0] == '#':
		case line[0] == ' ':
			last := &suites[len(suites)-1]
			last.paths = append(last.paths, fields...)
		default:
			suites = append(suites, suite{name: fields[0], target: fields[1], paths: fields[2:]})
		}
	}
	return suites
}

func suiteNames(t *testing.T) (names []string) {
	for _, s := range table(t) {
		names = append(names, s.name)
	}
	return names
}

// checkout is a repository with the real scripts and table, a package in each of the table's
// directories, and testdata/make.
type checkout struct {
	*testing.T
	dir, cache string
	mountPoint string // empty = the script runs in dir
}

func newCheckout(t *testing.T) *checkout {
	if testing.Short() {
		t.Skip("long test")
	}
	t.Parallel()
	c := &checkout{T: t, dir: t.TempDir(), cache: t.TempDir()}
	for _, s := range table(t) {
		for _, path := range s.paths {
			if isDir(t, path) {
				c.write(path+"/p_test.go", "")
			} else {
				c.write(path, "func "+testIn(path)+"(t *testing.T) {}\n")
			}
		}
	}
	c.write(sharedPackage+"/p_test.go", "func TestUnlisted(t *testing.T) {}\n")
	for _, name := range []string{"run", "suites.sh", "suites", "suites.awk", "packages.awk", "remaining"} {
		c.write(".ci/"+name, read(t, root+"/.ci/"+name))
	}
	c.write(".ci/race-independent", "#!/bin/sh\nprintf '%s\\n' \"$@\" | grep -v /sdk/worker\n")
	c.write("go.mod", "module example.com/m\n")
	c.write(".gitignore", "/.cache/\n")
	c.git("init", "-q")
	c.commit()
	return c
}

// sharedPackage has test files of several suites.
const sharedPackage = "internal/testing/e2e/guides"

// testIn names the test that a checkout has in a file that the table lists.
func testIn(file string) string { return "Test_" + strings.TrimSuffix(filepath.Base(file), ".go") }

func isDir(t *testing.T, path string) bool {
	info, err := os.Stat(filepath.Join(root, path))
	must(t, err)
	return info.IsDir()
}

func (c *checkout) write(name, text string) {
	path := filepath.Join(c.dir, name)
	must(c.T, os.MkdirAll(filepath.Dir(path), 0o755))
	must(c.T, os.WriteFile(path, []byte(text), 0o755))
}

func (c *checkout) remove(name string) { must(c.T, os.Remove(filepath.Join(c.dir, name))) }

func (c *checkout) git(args ...string) { output(c.T, c.dir, "git", args...) }

func (c *checkout) commit() {
	c.git("add", "-A")
	c.git("-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "-qm", "change")
}

type result struct {
	output string
	calls  []string // the lines that testdata/make logged
}

// run requires .ci/run to exit with the given code.
func (c *checkout) run(code int, args ...string) result {
	c.Helper()
	bin, err := filepath.Abs("testdata")
	must(c.T, err)
	calls := filepath.Join(c.cache, "calls")
	must(c.T, os.WriteFile(calls, nil, 0o644))
	cmd := exec.Command("bash", append([]string{".ci/run"}, args...)...)
	cmd.Dir = c.dir
	cmd.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"), "XDG_CACHE_HOME="+c.cache, "CALLS="+calls, "CI_PATH="+c.mountPoint)
	out, err := cmd.CombinedOutput()
	if exit := new(exec.ExitError); !errors.As(err, &exit) {
		must(c.T, err)
	}
	if got := cmd.ProcessState.ExitCode(); got != code {
		c.Fatalf(".ci/run exited with %d, want %d:\n%s", got, code, out)
	}
	return result{string(out), strings.Split(read(c.T, calls), "\n")}
}

// matches returns the first group of each line that matches.
func (r result) matches(pattern string) (names []string) {
	for _, match := range regexp.MustCompile("(?m)^"+pattern).FindAllStringSubmatch(r.output, -1) {
		if !slices.Contains(names, match[1]) {
			names = append(names, match[1])
		}
	}
	return names
}

// targets returns the make targets that ran.
func (r result) targets() []string {
	return slices.DeleteFunc(slices.Clone(r.calls), func(call string) bool { return call == "" || strings.Contains(call, " ") })
}

// after returns the rest of each call that starts with prefix.
func (r result) after(prefix string) (rest []string) {
	for _, call := range r.calls {
		if text, found := strings.CutPrefix(call, prefix); found {
			rest = append(rest, text)
		}
	}
	return rest
}

func (r result) count(call string) (n int) {
	for _, c := range r.calls {
		if c == call {
			n++
		}
	}
	return n
}

func (c *checkout) expect(what string, got []string, want ...string) {
	c.Helper()
	if !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
		c.Errorf("%s: got %q, want %q", what, got, want)
	}
}
