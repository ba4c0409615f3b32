// Package backup writes and reads the part of a backup that holds a host's files: Magic, a tar
// stream of segments/CHAIN/FILE, an optional second one of cluster plugin artifacts, and the
// SHA-256 of all that. The embedded store and package hoststore call it.
package backup

import (
	"archive/tar"
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/store/datadir"
)

// Magic begins the archive.
const Magic = "dodona archive 1\n"

const (
	root      = "segments"
	artifacts = "cluster-plugins/_artifacts"
)

// Write streams the archive of a data directory. Its files are immutable, so the
// host may be running.
func Write(w io.Writer, dataDir string) error {
	sum := sha256.New()
	body := io.MultiWriter(w, sum)
	if _, err := io.WriteString(body, Magic); err != nil {
		return err
	}
	for _, dir := range []string{root, artifacts} {
		if _, err := os.Stat(filepath.Join(dataDir, dir)); dir == artifacts && errors.Is(err, fs.ErrNotExist) {
			continue
		}
		tw := tar.NewWriter(body)
		if err := cmp.Or(add(tw, os.DirFS(dataDir), dir, strings.Count(dir, "/")), tw.Close()); err != nil {
			return err
		}
	}
	_, err := w.Write(sum.Sum(nil))
	return err
}

// add follows symbolic links, because parts of an archive may be on other volumes.
func add(tw *tar.Writer, dir fs.FS, name string, depth int) (err error) {
	defer func() {
		if errors.Is(err, fs.ErrNotExist) { // expired meanwhile, or nothing is archived yet
			err = nil
		}
	}()
	info, err := fs.Stat(dir, name)
	if err != nil {
		return err
	}
	if info.IsDir() && depth < 2 && info.Name() != "lost+found" {
		entries, err := fs.ReadDir(dir, name)
		for _, e := range entries {
			if err == nil && !strings.HasPrefix(e.Name(), ".") {
				err = add(tw, dir, path.Join(name, e.Name()), depth+1)
			}
		}
		return err
	}
	incomplete := path.Dir(name) == artifacts && path.Ext(name) != ""
	if depth != 2 || incomplete || !info.Mode().IsRegular() {
		return nil
	}
	f, err := dir.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := tw.WriteHeader(&tar.Header{Name: name, Size: info.Size(), Mode: 0o600, ModTime: info.ModTime()}); err != nil {
		return err
	}
	_, err = io.Copy(tw, f)
	return err
}

// HasMagic reports whether r has Magic at offset.
func HasMagic(r io.ReaderAt, offset int64) bool {
	buf := make([]byte, len(Magic))
	n, _ := r.ReadAt(buf, offset)
	return string(buf[:n]) == Magic
}

// Verify checks an archive and counts its audit files.
func Verify(r *io.SectionReader) (files int, err error) {
	n := r.Size() - sha256.Size
	if n < int64(len(Magic)) || !HasMagic(r, 0) {
		return 0, errors.New("the audit archive is missing or truncated")
	}
	have, err := digest(io.NewSectionReader(r, 0, n))
	if err != nil {
		return 0, err
	}
	want, err := io.ReadAll(io.NewSectionReader(r, n, sha256.Size))
	if err != nil {
		return 0, err
	}
	if !bytes.Equal(have, want) {
		return 0, errors.New("the audit archive is corrupt or truncated: it does not match its checksum")
	}
	index, err := Index(r)
	return len(index), err
}

func digest(r io.Reader) ([]byte, error) {
	sum := sha256.New()
	_, err := io.Copy(sum, r)
	return sum.Sum(nil), err
}

func each(r *io.SectionReader, fn func(*tar.Header, *io.SectionReader) error) error {
	body := io.NewSectionReader(r, int64(len(Magic)), r.Size()-int64(len(Magic))-sha256.Size)
	if err := eachInStream(body, root+"/*/*", fn); err != nil {
		return err
	}
	return eachInStream(body, artifacts+"/*", fn)
}

func eachInStream(body *io.SectionReader, pattern string, fn func(*tar.Header, *io.SectionReader) error) error {
	tr := tar.NewReader(body)
	for {
		h, err := tr.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if ok, _ := path.Match(pattern, h.Name); !ok || !fs.ValidPath(h.Name) || h.Typeflag != tar.TypeReg || h.Size > body.Size() {
			return fmt.Errorf("the audit archive contains %.200q, which is not a segment file", h.Name)
		}
		offset, _ := body.Seek(0, io.SeekCurrent) // tar does not read ahead
		if err := fn(h, io.NewSectionReader(body, offset, h.Size)); err != nil {
			return err
		}
	}
}

// Index returns the audit files of a verified archive by name.
func Index(r *io.SectionReader) (map[string]*io.SectionReader, error) {
	files := map[string]*io.SectionReader{}
	return files, each(r, func(h *tar.Header, content *io.SectionReader) error {
		if path.Dir(h.Name) != artifacts {
			files[h.Name] = content
		}
		return nil
	})
}

// Extract durably adds the files of a verified archive to a data directory. An
// existing file with other contents is kept as NAME.aside-TIME.
func Extract(r *io.SectionReader, dataDir string) error {
	dirs := map[string]bool{dataDir: true}
	err := each(r, func(h *tar.Header, content *io.SectionReader) error {
		name := filepath.Join(dataDir, filepath.FromSlash(h.Name))
		dirs[filepath.Dir(name)], dirs[filepath.Dir(filepath.Dir(name))] = true, true
		if path.Dir(h.Name) == artifacts {
			h.ModTime = time.Now() // a host deletes an old artifact whose pin is not restored yet
		}
		return extractFile(name, content, h.ModTime)
	})
	if err != nil {
		return err
	}
	for dir := range dirs {
		d, err := os.Open(dir)
		if err != nil {
			return err
		}
		if err := errors.Join(d.Sync(), d.Close()); err != nil {
			return err
		}
	}
	return nil
}

func extractFile(name string, content io.Reader, modified time.Time) error {
	if err := datadir.MkdirAll(filepath.Dir(name)); err != nil {
		return err
	}
	tmp, err := os.CreateTemp(filepath.Dir(name), ".restore.*")
	if err != nil {
		return err
	}
	defer os.Remove(tmp.Name())
	datadir.InheritOwner(tmp)
	want, err := digest(io.TeeReader(content, tmp))
	if err := errors.Join(err, os.Chtimes(tmp.Name(), modified, modified), tmp.Sync(), tmp.Close()); err != nil {
		return err
	}
	if old, err := os.Open(name); err == nil {
		defer old.Close()
		if have, err := digest(old); err != nil || bytes.Equal(have, want) {
			return err
		}
		if err := os.Rename(name, fmt.Sprintf("%s.aside-%d", name, time.Now().UnixMilli())); err != nil {
			return err
		}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.Rename(tmp.Name(), name)
}
