//go:build unix

package filetree

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"
)

var roomy = Options{Space: 2 * MaxBytes}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// shell skips the test if a program is missing.
func shell(t *testing.T, dir, script string) []byte {
	t.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = dir
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + t.TempDir(), "LC_ALL=C.UTF-8"}
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		if exit.ExitCode() == 127 {
			t.Skipf("%s", exit.Stderr)
		}
		t.Fatalf("%s: %s", script, exit.Stderr)
	}
	check(t, err)
	return out
}

func application(t *testing.T) string {
	dir := t.TempDir()
	shell(t, dir, `long=lib/`+strings.Repeat("long-name", 12)+`; mkdir -p bin $long
		echo page >'index page.html'; echo run >$long/run; chmod 700 $long/run; : >empty; echo text >._own; echo name >日本語
		ln -s ../$long/run bin/run; ln 'index page.html' lib/same.html; head -c 600000 /dev/zero >large`)
	return dir
}

func unpack(t *testing.T, archive []byte) (dir string, _ Summary, _ error) {
	dir = filepath.Join(t.TempDir(), "files")
	summary, err := Unpack(t.Context(), bytes.NewReader(archive), dir, roomy)
	return dir, summary, err
}

func TestEverySourceGivesTheSameTree(t *testing.T) {
	source := application(t)
	want, err := Copy(t.Context(), source, filepath.Join(t.TempDir(), "copy"), roomy)
	check(t, err)
	const padding = "; head -c 1024 /dev/zero"
	for name, script := range map[string]string{
		"plain":          "tar -cf - .",
		"pax":            "tar --format=pax -cf - .",
		"no directories": "find . ! -type d | sort -r | tar -cf - -T -",
		"repeated":       "tar -cf - . lib empty",
		"gzip":           "tar -cf - . | gzip",
		"gzip in parts":  "tar -cf ~/a .; head -c 999 ~/a | gzip; tail -c +1000 ~/a | gzip",
		"padded gzip":    "tar -cf - . | gzip" + padding,
		"zstd":           "tar -cf - . | zstd",
		"padded zstd":    "tar -cf - . | zstd; head -c 1 /dev/zero",
		"bzip2":          "tar -cf - . | bzip2",
		"padded bzip2":   "tar -cf - . | bzip2" + padding,
		"padded xz":      "tar -cf - . | xz" + padding,
		"macOS":          `cp -RP . ~/a; cd ~/a; for f in ._. ._empty lib/._same.html; do printf '\0\5\26\7Mac OS X' >$f; done; tar -czf - .`,
		"git":            "export GIT_DIR=~/git GIT_WORK_TREE=.; git init -q; git add .; git -c user.name=a -c user.email=a@example.com commit -qm a; git archive HEAD",
	} {
		t.Run(name, func(t *testing.T) {
			dir, got, err := unpack(t, shell(t, source, script))
			check(t, err)
			onDisk, err := Digest(t.Context(), dir)
			check(t, err)
			if got.Digest != want.Digest || onDisk != want.Digest {
				t.Errorf("got %+v, and %s on disk; want %+v", got, onDisk, want)
			}
			shell(t, dir, "test -L bin/run; test -x bin/run; diff -r . '"+source+"' >&2")
		})
	}
}

func TestDigestCoversContent(t *testing.T) {
	dir := application(t)
	seen := map[string]string{}
	for _, change := range []string{"", "echo >>large", "chmod +x empty", "mv empty void", "mkdir new", "ln -sf ../void bin/run", "mv void a; mv large void; mv a large"} {
		shell(t, dir, change)
		digest, err := Digest(t.Context(), dir)
		check(t, err)
		if earlier, repeated := seen[digest]; repeated {
			t.Errorf("%q gives the same digest as %q", change, earlier)
		}
		seen[digest] = change
	}
}

// Installed versions keep their digest, so another algorithm would make all of them look edited.
func TestDigestIsStable(t *testing.T) {
	dir := t.TempDir()
	shell(t, dir, "mkdir d; echo text >d/f; ln -s d/f l")
	if got, err := Digest(t.Context(), dir); got != "e367eb33e93c7b4001746555845ee34b5dea7a4eb1c5409b6bfdcb974cc582e3" {
		t.Errorf("got %s, %v", got, err)
	}
}

// archiveOf has no content, and no end if a header announces some.
func archiveOf(t *testing.T, headers ...tar.Header) []byte {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, h := range headers {
		check(t, w.WriteHeader(&h))
		if h.Size > 0 {
			return archive.Bytes()
		}
	}
	check(t, w.Close())
	return archive.Bytes()
}

func TestModesAndTimes(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0o077))
	modified := time.Unix(1_700_000_000, 0)
	dir, _, err := unpack(t, archiveOf(t, tar.Header{Name: "a/private", Mode: 0o600, ModTime: modified}, tar.Header{Name: "setuid", Mode: 0o6777, ModTime: modified}))
	check(t, err)
	for name, want := range map[string]string{"a": "drwxr-xr-x", "a/private": "-rw-r--r--", "setuid": "-rwxr-xr-x"} {
		info, err := os.Stat(filepath.Join(dir, name))
		check(t, err)
		if info.Mode().String() != want || !info.IsDir() && !info.ModTime().Equal(modified) {
			t.Errorf("%s has %s and %s", name, info.Mode(), info.ModTime())
		}
	}
}

func TestRejectedArchives(t *testing.T) {
	file := func(name string) tar.Header { return tar.Header{Name: name} }
	link := func(name, to string) tar.Header {
		return tar.Header{Typeflag: tar.TypeSymlink, Name: name, Linkname: to}
	}
	hard := func(name, to string) tar.Header { return tar.Header{Typeflag: tar.TypeLink, Name: name, Linkname: to} }
	outside := t.TempDir()
	for name, c := range map[string]struct {
		archive []byte
		want    string
	}{
		"parent":          {archiveOf(t, file("a/../../x")), "leaves the directory"},
		"absolute":        {archiveOf(t, file(outside+"/x")), "leaves the directory"},
		"absolute link":   {archiveOf(t, link("a", outside), file("a/x")), "can leave"},
		"link to parent":  {archiveOf(t, link("a/b", "../../x")), "can leave"},
		"chain of links":  {archiveOf(t, link("d/b", "a/.."), link("d/a", "..")), "can leave"},
		"below a link":    {archiveOf(t, link("a", "."), link("a/b", "..")), "is used as a directory"},
		"moved link":      {archiveOf(t, link("a/b", ".."), hard("c", "a/b")), "can leave"},
		"hard link":       {archiveOf(t, hard("a", "../x")), "leaves the directory"},
		"missing target":  {archiveOf(t, hard("a", "b")), "not an earlier file"},
		"pipe":            {archiveOf(t, tar.Header{Typeflag: tar.TypeFifo, Name: "a"}), "leave it out"},
		"large":           {archiveOf(t, tar.Header{Name: "a", Size: MaxBytes + 1}), "limit of 10 GiB"},
		"deep":            {archiveOf(t, file(strings.Repeat("a/", maxDepth)+"a")), "directories deep"},
		"no files":        {archiveOf(t), "no files"},
		"two archives":    {bytes.Repeat(archiveOf(t, file("a")), 2), "only one archive"},
		"nothing":         {nil, "empty"},
		"zip":             {[]byte("PK\x03\x04 and so on"), "zip"},
		"page of a proxy": {bytes.Repeat([]byte("<html>"), 200), "not a tar archive"},
	} {
		dir, _, err := unpack(t, c.archive)
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
		for _, parent := range []string{outside, filepath.Dir(dir)} {
			if _, err := os.Lstat(parent + "/x"); err == nil {
				t.Errorf("%s: wrote to %s", name, parent)
			}
		}
	}
}

func TestTruncation(t *testing.T) {
	dir := t.TempDir()
	shell(t, dir, "echo one >a; echo two >b")
	for compressor, step := range map[string]int{"cat": 256, "gzip": 7, "zstd": 7, "bzip2": 7, "xz": 31} {
		t.Run(compressor, func(t *testing.T) {
			archive := shell(t, dir, "tar -b 1 -cf - a b | "+compressor)
			for length := len(archive) - step; length > 0; length -= step {
				if _, _, err := unpack(t, archive[:length]); err == nil {
					t.Errorf("accepted %d of %d bytes", length, len(archive))
				}
			}
		})
	}
}

func TestLimitsOfACopy(t *testing.T) {
	source := application(t)
	if _, err := Copy(t.Context(), source, t.TempDir()+"/files", Options{Space: 500_000}); !errors.Is(err, ErrNoSpace) {
		t.Errorf("on a small disk: %v", err)
	}
	if _, err := Copy(t.Context(), source, source+"/lib/files", roomy); err == nil || !strings.Contains(err.Error(), "contains") {
		t.Errorf("into itself: %v", err)
	}
	w := writer{Options: roomy, entries: MaxEntries - 1}
	if last, next := w.reserve(0), w.reserve(0); last != nil || next == nil {
		t.Errorf("at the limit of entries: %v, and then %v", last, next)
	}
}

func TestStalledSenderCanBeCanceled(t *testing.T) {
	stalled, sender := io.Pipe()
	defer sender.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if _, err := Unpack(ctx, stalled, t.TempDir()+"/files", roomy); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v", err)
	}
}

func liveHeap() int64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

// TestConstantMemory sends 6 MB of names and a file of 32 MiB.
func TestConstantMemory(t *testing.T) {
	archive, sender := io.Pipe()
	defer sender.Close()
	done, dir := make(chan error, 1), t.TempDir()+"/files"
	go func() {
		_, err := Unpack(t.Context(), archive, dir, roomy)
		archive.CloseWithError(err)
		done <- err
	}()
	w, chunk := tar.NewWriter(sender), make([]byte, 1<<20)
	before := liveHeap()
	for i := range 2000 {
		check(t, w.WriteHeader(&tar.Header{Name: fmt.Sprint(strings.Repeat(strings.Repeat("d", 199)+"/", 15), i)}))
	}
	check(t, w.WriteHeader(&tar.Header{Name: "large", Size: 32 << 20}))
	for i := range 32 {
		if i == 31 && liveHeap()-before > 5<<20 {
			t.Errorf("the heap has grown by %d bytes", liveHeap()-before)
		}
		_, err := w.Write(chunk)
		check(t, err)
	}
	check(t, errors.Join(w.Close(), sender.Close(), <-done))
}
