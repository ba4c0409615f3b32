package embedded

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/backup"
)

func noError(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func reopen(t testing.TB, dir string) *Store {
	t.Helper()
	s, err := Open(dir, Options{})
	noError(t, err)
	t.Cleanup(func() { _ = s.Close() })
	return s
}

func appendLines(t testing.TB, s store.Store, n int) error {
	return s.Update(t.Context(), store.Hard, func(tx store.Tx) error {
		for i := range n {
			if _, err := tx.Append("log", fmt.Appendf(nil, "line %-395d", i)); err != nil {
				return err
			}
		}
		return errors.Join(tx.Put("k", []byte("v")), tx.IndexPut("index", "k", 1))
	})
}

func trimLines(t testing.TB, s store.Store, through int) {
	t.Helper()
	noError(t, s.Update(t.Context(), store.Hard, func(tx store.Tx) error { return tx.Trim("log", uint64(through)) }))
}

func wantLines(t *testing.T, s *Store, want int) {
	t.Helper()
	noError(t, s.View(t.Context(), func(tx store.ReadTx) error {
		lines, err := tx.ReadLog("log", 1, 0)
		if len(lines) != want {
			t.Errorf("the log has %d entries, want %d", len(lines), want)
		}
		return err
	}))
}

func TestCheckpoint(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	dir := filepath.Join(t.TempDir(), "data")
	path, saved := filepath.Join(dir, dataName), filepath.Join(dir, checkpointName)
	s := reopen(t, dir)
	lines := minCheckpointEntries
	noError(t, appendLines(t, s, lines+500))
	trimLines(t, s, 500)
	noError(t, s.Close())
	stale, err := os.ReadFile(saved)
	noError(t, err)

	for name, before := range map[string]func(){
		"clean shutdown":     func() {},
		"crash":              func() { noError(t, os.Remove(saved)) },
		"stale checkpoint":   func() { noError(t, os.WriteFile(saved, stale, 0o600)) },
		"corrupt checkpoint": func() { noError(t, os.Truncate(saved, 30)) },
		"crash while opening": func() {
			f, _, err := loadFromCheckpoint(dir)
			noError(t, err)
			if n := len(f.logCheck.verifier.seen); n > 5 {
				t.Errorf("startup read %d pages", n)
			}
			noError(t, errors.Join(f.logCheck.run(nil), f.db.Close()))
		},
	} {
		t.Log(name)
		before()
		for range 2 {
			s = reopen(t, dir)
			noError(t, appendLines(t, s, 100))
			lines += 100
			wantLines(t, s, lines)
			s.backend.checking.Wait()
			noError(t, s.file.db.View(func(tx *bbolt.Tx) (all error) { // no page is leaked or used twice
				for err := range tx.Check() {
					all = errors.Join(all, err)
				}
				return all
			}))
			noError(t, s.Close())
		}
	}

	data, err := os.ReadFile(path)
	noError(t, err)
	for _, at := range []int{0, os.Getpagesize()} {
		if head, err := parseBoltHead(data[at:]); err != nil || head.freelist != noFreelist {
			t.Errorf("a start without the checkpoint would reject the meta page %+v: %v", head, err)
		}
	}
	noError(t, os.WriteFile(path, bytes.ReplaceAll(data, []byte("line 5000"), []byte("LINE 5000")), 0o600))
	fatal := make(chan error, 1)
	s, err = Open(dir, Options{Fatal: func(err error) { fatal <- err }})
	noError(t, err)
	if err := <-fatal; !strings.Contains(err.Error(), "does not match its checksum") {
		t.Errorf("the background check reported %v", err)
	}
	_ = s.Close()
	if _, err := Open(dir, Options{}); !errors.Is(err, store.ErrRefused) {
		t.Errorf("reopening the corrupt store: %v", err)
	}
}

func BenchmarkOpen(b *testing.B) {
	dir, have := filepath.Join(b.TempDir(), "data"), 0
	for _, entries := range []int{10_000, 1_000_000} {
		s := reopen(b, dir)
		for ; have < entries; have += 10_000 {
			noError(b, appendLines(b, s, 10_000))
		}
		noError(b, s.Close())
		for _, after := range []string{"shutdown", "crash"} {
			b.Run(fmt.Sprintf("entries=%d/after=%s", entries, after), func(b *testing.B) {
				for range b.N {
					if after == "crash" {
						noError(b, os.Remove(filepath.Join(dir, checkpointName)))
					}
					b.StartTimer()
					s := reopen(b, dir)
					b.StopTimer()
					noError(b, s.Close())
				}
			})
		}
	}
}

func TestCompact(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	s := reopen(t, dir)
	noError(t, appendLines(t, s, 3000))
	trimLines(t, s, 2900)
	noError(t, s.Close())
	before, after, err := Compact(dir)
	noError(t, err)
	if info, err := os.Stat(filepath.Join(dir, dataName)); err != nil || info.Size() != after || after > before/10 {
		t.Errorf("compacted from %d to %d bytes; the file is %+v, %v", before, after, info, err)
	}
	compacted := reopen(t, dir)
	noError(t, appendLines(t, compacted, 1))
	wantLines(t, compacted, 101)
	if a, b := s.Info(), compacted.Info(); a.ID != b.ID || b.First <= b.Kept {
		t.Errorf("the store was %+v and is %+v", a, b)
	}
}

func TestBackupIncludesArchive(t *testing.T) {
	const segment = "segments/@host/1-5.ndjson.gz"
	withSegment := func(content string) string {
		dir := filepath.Join(t.TempDir(), "data")
		noError(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, segment)), 0o700))
		noError(t, os.WriteFile(filepath.Join(dir, segment), []byte(content), 0o600))
		return dir
	}
	dir := withSegment("archived")
	s := reopen(t, dir)
	noError(t, appendLines(t, s, 10))
	var full, archive, plain bytes.Buffer
	noError(t, errors.Join(s.Backup(&full), backup.Write(&archive, dir)))
	noError(t, s.file.db.View(func(tx *bbolt.Tx) error { _, err := tx.WriteTo(&plain); return err }))

	for name, tt := range map[string]struct {
		data  []byte
		want  BackupInfo // zero: rejected
		files []string
	}{
		"full":            {full.Bytes(), BackupInfo{true, true, 1}, []string{"archived", "other"}},
		"archive only":    {archive.Bytes(), BackupInfo{false, true, 1}, []string{"archived", "other"}},
		"plain store":     {plain.Bytes(), BackupInfo{Store: true}, []string{"other"}},
		"archive cut off": {data: full.Bytes()[:plain.Len()], files: []string{"other"}},
		"truncated":       {data: full.Bytes()[:full.Len()-1], files: []string{"other"}},
		"corrupt segment": {data: bytes.ReplaceAll(full.Bytes(), []byte("archived"), []byte("Archived")), files: []string{"other"}},
		"corrupt store":   {data: bytes.ReplaceAll(full.Bytes(), []byte("line 3"), []byte("Line 3")), files: []string{"other"}},
	} {
		t.Run(name, func(t *testing.T) {
			to := withSegment("other")
			info, err := RestoreBackup(to, bytes.NewReader(tt.data))
			if rejected := tt.want == (BackupInfo{}); rejected != errors.Is(err, store.ErrRefused) || !rejected && (err != nil || info != tt.want) {
				t.Fatalf("got %+v, %v; want %+v", info, err, tt.want)
			}
			files, _ := filepath.Glob(filepath.Join(to, segment+"*"))
			for i, name := range files {
				content, err := os.ReadFile(name)
				noError(t, err)
				files[i] = string(content)
			}
			if !slices.Equal(files, tt.files) {
				t.Errorf("the segments contain %q, want %q", files, tt.files)
			}
			if _, err := os.Stat(filepath.Join(to, dataName)); (err == nil) != tt.want.Store {
				t.Errorf("store.db: %v", err)
			} else if err == nil {
				wantLines(t, reopen(t, to), 10)
			}
		})
	}
}

func TestReserveOnAFullVolume(t *testing.T) {
	mount := t.TempDir()
	if err := unix.Mount("tmpfs", mount, "tmpfs", 0, "size=8m,mode=700"); err != nil {
		t.Skipf("needs the right to mount a small file system: %v", err)
	}
	defer unix.Unmount(mount, unix.MNT_DETACH)
	dir := filepath.Join(mount, "data")
	s, lines := reopen(t, dir), 0
	for i, p := range []store.Priority{store.Bulk, store.Normal} {
		var err error
		for err == nil {
			if err = appendLines(t, store.Prioritized(s, p), 100); err == nil {
				lines += 100
			}
		}
		if info := s.Info(); !errors.Is(err, store.ErrFull) || info.Usage.Space != store.SpaceLow+store.Space(i) || (info.State == "ready") != (p == store.Bulk) {
			t.Fatalf("filled at priority %d: %v, %+v", p, err, info)
		}
	}
	// Another process takes the rest, and then the released ballast too.
	for _, name := range []string{"a", "b"} {
		if err := os.WriteFile(filepath.Join(mount, name), make([]byte, 8<<20), 0o600); !errors.Is(err, unix.ENOSPC) {
			t.Fatal(err)
		}
		noError(t, put(s, store.Soft, "lease", name))
		noError(t, appendLines(t, store.Prioritized(s, store.Critical), 100))
	}
	noError(t, s.Close())
	if _, _, err := Compact(dir); err == nil || !strings.Contains(err.Error(), "unchanged") {
		t.Errorf("compacting without space: %v", err)
	}
	s = reopen(t, dir)
	trimLines(t, store.Prioritized(s, store.Critical), lines)
	noError(t, appendLines(t, s, 100))
	if err := appendLines(t, store.Prioritized(s, store.Bulk), 100); !errors.Is(err, store.ErrFull) {
		t.Errorf("a report that could never be archived: %v", err)
	}
	noError(t, unix.Mount("tmpfs", mount, "tmpfs", unix.MS_REMOUNT, "size=16m"))
	noError(t, appendLines(t, store.Prioritized(s, store.Bulk), 100))
	wantLines(t, s, 400)
}
