//go:build linux

// Package citest tests that .ci/run selects the right suites, and that no test is in none.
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

const root = "../../.."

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
	inputs       []string // the paths after a +
}

// table returns the rows of .ci/suites, including that of *.
func table(t *testing.T) (suites []suite) {
	for line := range strings.Lines(read(t, root+"/.ci/suites")) {
		fields := strings.Fields(line)
		switch {
		case len(fields) == 0 || line[0] == '#':
		case line[0] == ' ':
			suites[len(suites)-1].add(fields)
		default:
			suites = append(suites, suite{name: fields[0], target: fields[1]})
			suites[len(suites)-1].add(fields[2:])
		}
	}
	return suites
}

func (s *suite) add(paths []string) {
	for _, path := range paths {
		if input, ok := strings.CutPrefix(path, "+"); ok {
			s.inputs = append(s.inputs, input)
		} else {
			s.paths = append(s.paths, path)
		}
	}
}

func suiteNames(t *testing.T) (names []string) {
	for _, s := range table(t) {
		if s.name != "*" {
			names = append(names, s.name)
		}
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
				path += "/p.go"
			}
			c.write(path, "original\n")
		}
	}
	for _, name := range []string{"run", "selection.sh", "suites", "suites.awk", "packages.awk", "remaining"} {
		c.write(".ci/"+name, read(t, root+"/.ci/"+name))
	}
	c.write(".ci/race-independent", "#!/bin/sh\nprintf '%s\\n' \"$@\" | grep -v /sdk/worker\n")
	c.write("Makefile", read(t, root+"/Makefile"))
	c.write("go.mod", "module example.com/m\n")
	c.write(".gitignore", "/.cache/\n")
	c.git("init", "-q")
	c.commit()
	return c
}

// passedCheckout returns a checkout in which every suite has passed.
func passedCheckout(t *testing.T) *checkout {
	c := newCheckout(t)
	c.run(0)
	return c
}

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

// suites returns the first group of each line that matches.
func (r result) suites(pattern string) (names []string) {
	for _, match := range regexp.MustCompile("(?m)^"+pattern).FindAllStringSubmatch(r.output, -1) {
		if !slices.Contains(names, match[1]) {
			names = append(names, match[1])
		}
	}
	return names
}

func (r result) selectedAs(reason string) []string { return r.suites(`selected +(\S+) +` + reason) }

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
