//go:build linux

// Package acceptance installs and runs the output of make dist. Run it with make
// test-dist. It uses private mount, network and PID namespaces, which require root.
package acceptance

import (
	"context"
	"flag"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

const (
	root        = "../../.."
	downloads   = root + "/.cache/site-dependencies"
	engineFiles = root + "/.cache/engine"
	realApps    = root + "/.cache/applications"
)

var (
	artifacts = flag.String("dist", root+"/dist", "output directory of make dist")
	programs  = []string{"dona", "dona-host", "proxy-gateway", "proxy-checker"}

	withApplications = os.Getenv("DONA_TEST_APPS") == "1"
)

func TestMain(m *testing.M) {
	const scratchVariable = "DIST_TEST_SCRATCH"
	if os.Geteuid() != 0 {
		log.Fatal("these tests require root")
	}
	if os.Getenv(scratchVariable) != "" {
		os.Exit(m.Run())
	}
	if withApplications { // the tests have no network
		scripts := map[string]string{"download.sh": downloads, "download-engine.sh": engineFiles, "download-applications.sh": realApps}
		for script, dir := range scripts {
			if out, err := local.tryWithin(20*time.Minute, "testdata/"+script, dir); err != nil {
				log.Fatalf("%s: %v\n%s", script, err, out)
			}
		}
	}
	dir, err := os.MkdirTemp("", "dist")
	if err != nil {
		log.Fatal(err)
	}
	// The shell stays as PID 1 to reap orphans. All processes and mounts end with it.
	script := `umask 022; ip link set lo up; mount -t tmpfs scratch "$TMPDIR"; "$@"; exit`
	cmd := exec.Command("unshare", append([]string{"--mount-proc", "--net", "--pid", "--kill-child", "sh", "-ec", script, "sh"}, os.Args...)...)
	cmd.Env = append(os.Environ(), scratchVariable+"="+dir, "TMPDIR="+dir)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	err = cmd.Run()
	_ = os.Remove(dir)
	if err != nil {
		log.Fatal(err)
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// scratch returns a directory that other users can enter.
func scratch(t *testing.T) string {
	dir, err := os.MkdirTemp("", "")
	check(t, err)
	check(t, os.Chmod(dir, 0o755))
	return dir
}

func writeFile(t *testing.T, text string) string {
	name := filepath.Join(scratch(t), "file")
	check(t, os.WriteFile(name, []byte(text), 0o644))
	return name
}

func readFile(t *testing.T, name string) string {
	t.Helper()
	data, err := os.ReadFile(name)
	check(t, err)
	return string(data)
}

func artifact(t *testing.T, pattern string) string {
	t.Helper()
	names, _ := filepath.Glob(filepath.Join(*artifacts, pattern))
	if len(names) != 1 {
		t.Fatalf("want one %s in %s, got %q", pattern, *artifacts, names)
	}
	return names[0]
}

func version(t *testing.T) string {
	return strings.Split(filepath.Base(artifact(t, "*_image.tar")), "_")[1]
}

// runner is the start of a command line, such as a chroot.
type runner []string

var local runner

func (r runner) with(args ...string) runner { return append(r[:len(r):len(r)], args...) }

func (r runner) try(args ...string) (string, error) {
	return r.tryWithin(5*time.Minute, args...)
}

func (r runner) tryWithin(limit time.Duration, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	r = r.with(args...)
	out, err := exec.CommandContext(ctx, r[0], r[1:]...).CombinedOutput()
	return string(out), err
}

func (r runner) run(t *testing.T, args ...string) string {
	t.Helper()
	out, err := r.try(args...)
	if err != nil {
		t.Fatalf("%q: %v\n%s", r.with(args...), err, out)
	}
	return out
}

// await repeats a command until it succeeds and prints want.
func (r runner) await(t *testing.T, want string, args ...string) {
	t.Helper()
	r.awaitWithin(t, time.Minute, want, args...)
}

func (r runner) awaitWithin(t *testing.T, limit time.Duration, want string, args ...string) {
	t.Helper()
	for deadline := time.Now().Add(limit); ; time.Sleep(300 * time.Millisecond) {
		out, err := r.try(args...)
		if err == nil && strings.Contains(out, want) {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("%q did not print %q: %v\n%s", r.with(args...), want, err, out)
		}
	}
}

// start runs a command in the background. stop sends SIGTERM and returns how it exited.
func (r runner) start(t *testing.T, args ...string) (stop func() error) {
	r = r.with(args...)
	output, err := os.Create(writeFile(t, ""))
	check(t, err)
	defer output.Close()
	cmd := exec.Command(r[0], r[1:]...)
	cmd.Stdout, cmd.Stderr = output, output
	check(t, cmd.Start())
	stop = func() error {
		_ = cmd.Process.Signal(syscall.SIGTERM)
		return cmd.Wait()
	}
	t.Cleanup(func() {
		_ = stop() // fails if the test has stopped it
		if t.Failed() {
			t.Logf("%q:\n%s", r, readFile(t, output.Name()))
		}
	})
	return stop
}

func (r runner) checkVersions(t *testing.T, want string, programs ...string) {
	t.Helper()
	for _, program := range programs {
		for _, arg := range []string{"version", "--version"} {
			if got := strings.Fields(r.run(t, program, arg)); len(got) < 2 || got[0] != program || got[1] != want {
				t.Errorf("%s %s printed %q, want %s", program, arg, got, want)
			}
		}
	}
}
