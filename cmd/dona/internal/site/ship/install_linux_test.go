package ship

import (
	"archive/tar"
	"bufio"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"
)

// writeArchive writes 50,000 files of up to 8 KiB, ten to a directory, like a large node_modules.
func writeArchive(b *testing.B) *os.File {
	file, err := os.Create(filepath.Join(b.TempDir(), "archive"))
	check(b, err)
	buffered := bufio.NewWriter(file)
	w := tar.NewWriter(buffered)
	for i := range 50_000 {
		dir := fmt.Sprintf("node_modules/package%d/lib%d/", i/50, i/10%5)
		if i%10 == 0 {
			check(b, w.WriteHeader(&tar.Header{Name: dir, Mode: 0o755}))
		}
		h := &tar.Header{Name: fmt.Sprint(dir, i, ".js"), Mode: 0o644, Size: int64(i * 37 % 8192), ModTime: time.Unix(1e9, 0)}
		check(b, w.WriteHeader(h))
		_, err := io.CopyN(w, rand.Reader, h.Size)
		check(b, err)
	}
	check(b, errors.Join(w.Close(), buffered.Flush()))
	return file
}

// BenchmarkInstall alternates between tar -x and complete installations, which also hash the files
// and write them to the disk. Nothing is deleted until the end, because that slows the next run.
func BenchmarkInstall(b *testing.B) {
	archive := writeArchive(b)
	defer archive.Close()
	seconds := map[string]float64{}
	measure := func(name string, do func() error) {
		_, err := archive.Seek(0, io.SeekStart)
		check(b, err)
		start := time.Now()
		check(b, do())
		seconds[name] += time.Since(start).Seconds()
	}
	install := func(fill func(*Draft) error) error {
		s := newSite(b)
		s.flush = flush
		draft, err := s.NewDraft(b.Context())
		check(b, err)
		defer draft.Discard(b.Context())
		check(b, fill(draft))
		name, _, err := draft.ChooseName(b.Context(), "", s.history)
		check(b, err)
		return draft.Install(b.Context(), name)
	}
	check(b, flush(archive))
	for b.Loop() {
		extracted := b.TempDir()
		measure("tar", exec.Command("tar", "-xf", archive.Name(), "-C", extracted).Run)
		measure("sync", func() error { return flush(archive) })
		measure("archive", func() error { return install(func(d *Draft) error { return d.Unpack(b.Context(), archive) }) })
		measure("directory", func() error { return install(func(d *Draft) error { return d.Copy(b.Context(), extracted) }) })
	}
	b.ReportMetric(seconds["tar"]/float64(b.N), "tar-s")
	b.ReportMetric(seconds["sync"]/float64(b.N), "sync-after-tar-s")
	b.ReportMetric(seconds["archive"]/seconds["tar"], "archive/tar")
	b.ReportMetric(seconds["directory"]/seconds["tar"], "directory/tar")
}
