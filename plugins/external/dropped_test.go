//go:build linux

package external_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/go-hclog"

	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/external"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// dropHost is a host whose directory gets files by hand.
type dropHost struct {
	*host
	logMu sync.Mutex
	log   bytes.Buffer
}

func newDropHost(t *testing.T, o external.Options) *dropHost {
	t.Helper()
	h := new(dropHost)
	o.Dir = t.TempDir()
	must(t, os.Chmod(o.Dir, 0o700))
	o.Logger = hclog.New(&hclog.LoggerOptions{Output: &h.log, Mutex: &h.logMu})
	d, err := external.Open(o)
	must(t, err)
	h.host = newHostOver(t, d.Path(), nil, d)
	return h
}

var development = external.Options{Unpinned: true, Dedicated: true}

func stamped(t *testing.T, name, version, deed string) []byte {
	t.Helper()
	program, err := os.ReadFile(binary(t))
	must(t, err)
	return fmt.Appendf(program, "\nDONA %s %s %s\n", name, version, deed)
}

// drop writes a file in place, as cp does.
func (h *dropHost) drop(name string, contents []byte, mode os.FileMode) string {
	h.t.Helper()
	path := filepath.Join(h.dir, name)
	must(h.t, os.MkdirAll(filepath.Dir(path), 0o755))
	must(h.t, os.WriteFile(path, contents, mode))
	must(h.t, os.Chmod(path, mode))
	return path
}

// line returns a plugin's status without making the host search for it.
func (h *dropHost) line(id string) *donav1.PluginStatus {
	for _, s := range h.Statuses() {
		if s.GetKind()+"/"+s.GetName() == id {
			return s
		}
	}
	return nil
}

func (h *dropHost) awaitReason(id, part string) {
	h.t.Helper()
	until(h.t, id+" to report "+part, func() bool { return strings.Contains(h.line(id).GetReason(), part) })
}

func (h *dropHost) awaitVersion(id, version string) {
	h.t.Helper()
	until(h.t, id+" to run "+version, func() bool {
		h.List() // repeats a --describe that timed out on a busy machine
		return h.line(id).GetState() == "ready" && h.line(id).GetVersion() == version
	})
}

func (h *dropHost) logged(part string) int {
	h.logMu.Lock()
	defer h.logMu.Unlock()
	return strings.Count(h.log.String(), part)
}

func TestDroppedPluginIsStartedReplacedAndStopped(t *testing.T) {
	t.Parallel()
	h := newDropHost(t, development)
	const name, id = "analysis-new", "analysis/analysis-new"
	first := stamped(t, name, "1.0.0", "")
	h.drop(name, first[:len(first)/8], 0o775)
	h.awaitReason("unknown/"+name, "is not a usable plugin")

	path := h.drop(name, first, 0o775) // the mode that the umask 002 gives
	h.awaitVersion(id, "1.0.0")
	until(t, "the rejected line to go", func() bool { return h.line("unknown/"+name) == nil })

	second := stamped(t, name, "2.0.0", "")
	h.drop(name, second[:len(second)/8], 0o775)
	h.awaitReason(id, "keeping generation 1")
	if got := h.version(name); got != "1.0.0" {
		t.Errorf("during a stalled copy, the plugin answers %q", got)
	}
	h.drop(name, second, 0o775)
	h.awaitVersion(id, "2.0.0")

	must(t, os.Remove(path))
	until(t, "the plugin to be stopped", func() bool { return h.line(id) == nil })
	h.drop(name, []byte("#!/bin/sh\necho usage >&2\nexit 2\n"), 0o755)
	h.awaitReason("unknown/"+name, "is not a usable plugin")
}

func TestDroppedScriptsRun(t *testing.T) {
	t.Parallel()
	h := newDropHost(t, development)
	program := filepath.Join(t.TempDir(), "program")
	stamp(t, program, "probe-lone", "1.0.0", "")
	h.drop("probe-lone", []byte("#!/bin/sh\nexec "+program+" \"$@\"\n"), 0o755)
	h.drop("probe-tree/program", stamped(t, "probe-tree", "1.1.0", ""), 0o775)
	h.drop("probe-tree/probe-tree", []byte("#!/bin/sh\nexec \"${0%/*}/program\" \"$@\"\n"), 0o775)
	h.awaitVersion("probe/probe-lone", "1.0.0")
	h.awaitVersion("probe/probe-tree", "1.1.0")
}

func TestFileIsNotRunWhileItIsWritten(t *testing.T) {
	t.Parallel()
	dir, mark := t.TempDir(), filepath.Join(t.TempDir(), "mark")
	d, err := external.Open(external.Options{Dir: dir, Unpinned: true, Dedicated: true})
	must(t, err)
	path := filepath.Join(dir, "growing")
	must(t, os.WriteFile(path, []byte("#!/bin/sh\ntouch "+mark+"\n"), 0o755))
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	must(t, err)
	defer f.Close()
	listed := make(chan []plugins.ID, 1)
	go func() { listed <- list(t, d) }()
	until(t, "the list", func() bool {
		_, err := f.WriteString("#\n")
		must(t, err)
		return len(listed) > 0
	})
	if ids := <-listed; !slices.Equal(ids, []plugins.ID{{Kind: plugins.KindUnknown, Name: "growing"}}) {
		t.Errorf("the list is %v", ids)
	}
	if _, err := os.Stat(mark); err == nil {
		t.Error("the incomplete script was run")
	}
}

func TestUnusableDroppedFilesAreReported(t *testing.T) {
	t.Parallel()
	h := newDropHost(t, development)
	install(t, h.dir, "analysis-pinned", "1.0.0")
	pin(t, h.dir, "analysis-pinned", "1.0.0")
	h.awaitPinned("analysis-pinned")
	h.drop("analysis-pinned/analysis-pinned", stamped(t, "analysis-pinned", "2.0.0", ""), 0o755)
	h.drop("analysis-mine", stamped(t, "analysis-mine", "2.0.0", ""), 0o755)
	h.drop("renamed", stamped(t, "analysis-real", "1.0.0", ""), 0o755)
	h.drop("no-mode", []byte("#!/bin/sh\n"), 0o644)
	h.drop("check.py", []byte("#!/bin/sh\n"), 0o755)
	h.drop("project/main.go", []byte("package main\n"), 0o644)
	h.drop("README.md", []byte("notes\n"), 0o644)

	h.awaitReason("unknown/no-mode", "run chmod +x on it")
	for id, part := range map[string]string{
		"unknown/renamed":        `reports the name "analysis-real": rename the file`,
		"analysis/analysis-mine": "is ignored because it has the same name as this built-in",
	} {
		until(t, part, func() bool { h.List(); return strings.Contains(h.line(id).GetReason(), part) })
	}
	for _, part := range []string{"analysis-pinned 1.0.0 is pinned and takes precedence", "its name must be", "has no executable named project"} {
		until(t, part, func() bool { return h.logged(part) > 0 })
		h.List()
		if n := h.logged(part); n != 1 {
			t.Errorf("%q was logged %d times", part, n)
		}
	}
	if h.logged("README") > 0 {
		t.Error("an ordinary file was reported")
	}
	if got := h.version("analysis-pinned"); got != "1.0.0" {
		t.Errorf("the pinned plugin answers %q", got)
	}
}

func (h *dropHost) awaitPinned(name string) {
	h.t.Helper()
	until(h.t, name, func() bool { return h.line("analysis/"+name) != nil })
	h.await(plugins.KindAnalysis, name)
}

// A directory that the user chose may already contain scripts that must not be run.
func TestOnlyPluginsRunInAnotherDirectory(t *testing.T) {
	t.Parallel()
	h := newDropHost(t, external.Options{Unpinned: true})
	mark := filepath.Join(t.TempDir(), "mark")
	h.drop("cleanup", []byte("#!/bin/sh\ntouch "+mark+"\n"), 0o755)
	h.drop("analysis-new", stamped(t, "analysis-new", "1.0.0", ""), 0o755)
	h.awaitVersion("analysis/analysis-new", "1.0.0")
	h.awaitReason("unknown/cleanup", "not installed")
	if _, err := os.Stat(mark); err == nil {
		t.Error("the script was run")
	}
}

func TestDroppedFileRunsOnlyOnceItIsPinned(t *testing.T) {
	t.Parallel()
	h := newDropHost(t, external.Options{})
	const name = "analysis-new"
	mark := filepath.Join(t.TempDir(), "mark")
	path := h.drop(name, stamped(t, name, "1.0.0", "mark="+mark), 0o755)
	h.awaitReason("unknown/"+name, "not installed; review the file, then run: dona plugin install --lock --plugin-dir "+h.dir+" "+path)
	plain := h.drop("no-mode", []byte("#!/bin/sh\n"), 0o644)
	until(t, "the warning", func() bool { return h.logged("run: chmod +x "+plain+" && dona plugin install --lock") == 1 })
	if err := h.Reload(t.Context(), plugins.KindUnknown, name); err == nil {
		t.Error("the reload succeeded")
	}
	if err := h.Await(t.Context(), plugins.KindAnalysis, name); !errors.Is(err, plugins.ErrUnknown) {
		t.Errorf("selecting it: %v", err)
	}
	if _, err := os.Stat(mark); err == nil {
		t.Fatal("the file was run without a pin")
	}
	d := openPinned(t, h.dir)
	defer d.Close()
	_, err := d.InstallAndPin(t.Context(), plugins.RunAlone, path, false)
	must(t, err)
	h.awaitPinned(name)
	until(t, "the rejected line to go", func() bool { return h.line("unknown/"+name) == nil })
}

func TestDroppedFilesDoNotDisplaceAnInstalledPlugin(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for i := range external.MaxNames {
		must(t, os.WriteFile(filepath.Join(dir, fmt.Sprint("a", i)), []byte("#!/bin/sh\n"), 0o755))
	}
	script(t, dir, "mine", "1.0.0", says("mine", pluginv1.Kind_KIND_ANALYSIS))
	ids := list(t, openPinned(t, dir))
	if len(ids) != external.MaxNames || !slices.Contains(ids, plugins.ID{Kind: plugins.KindUnknown, Name: "mine"}) {
		t.Errorf("the list is %v", ids)
	}
}

func TestInstallOverADroppedFile(t *testing.T) {
	t.Parallel()
	text := []byte(says("check", pluginv1.Kind_KIND_ANALYSIS))
	write := func(path string, contents []byte) string {
		must(t, os.MkdirAll(filepath.Dir(path), 0o755))
		must(t, os.WriteFile(path, contents, 0o755))
		return path
	}
	wantEntries := func(dir string, want ...string) {
		t.Helper()
		entries, err := os.ReadDir(dir)
		must(t, err)
		if !slices.EqualFunc(entries, want, func(e os.DirEntry, name string) bool { return e.Name() == name }) {
			t.Errorf("%s has %v, want %v", dir, entries, want)
		}
	}

	dir, source := t.TempDir(), write(filepath.Join(t.TempDir(), "check"), text)
	other := write(filepath.Join(dir, "check"), []byte("#!/bin/sh\n# the only copy\n"))
	d := openPinned(t, dir)
	if _, err := d.Install(t.Context(), plugins.RunAlone, source, false); err == nil || !strings.Contains(err.Error(), "--replace") {
		t.Errorf("over a different file: %v", err)
	}
	if _, err := d.InstallAndPin(t.Context(), plugins.RunAlone, other, false); err == nil {
		t.Error("a script that is no plugin was installed")
	}
	if kept, err := os.ReadFile(other); !bytes.Contains(kept, []byte("the only copy")) {
		t.Errorf("the failed installations left %q: %v", kept, err)
	}
	write(other, text)
	_, err := d.Install(t.Context(), plugins.RunAlone, source, false)
	must(t, err)
	wantEntries(dir, "check")
	wantEntries(other, "1.0.0")

	for entry, file := range map[string]string{"check.sh": "check.sh", "check": "check/check"} {
		dir = t.TempDir()
		write(filepath.Join(dir, file), text)
		_, err = openPinned(t, dir).InstallAndPin(t.Context(), plugins.RunAlone, filepath.Join(dir, entry), false)
		must(t, err)
		wantEntries(dir, "check", "plugins.lock")
		wantEntries(filepath.Join(dir, "check"), "1.0.0")
	}

	// Without the pin, a source directory stays where it is.
	dir = t.TempDir()
	write(filepath.Join(dir, "check", "check"), text)
	_, err = openPinned(t, dir).Install(t.Context(), plugins.RunAlone, filepath.Join(dir, "check"), false)
	must(t, err)
	wantEntries(filepath.Join(dir, "check"), "1.0.0", "check")
}
