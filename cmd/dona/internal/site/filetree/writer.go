package filetree

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"
)

// blockSize is the space that an entry is assumed to take in addition to its content.
const blockSize = 4096

// A writer creates the entries of a new tree.
type writer struct {
	Options
	names  []string   // the path of the current directory
	open   []*os.Root // the tree's root, and then one for each of names
	handle *os.File   // of the current directory; nil until a file is written there
	masked bool       // the umask changes the modes of new entries
	buffer []byte

	summary  Summary
	entries  int
	hasher   *hasher
	replaced bool // an entry was repeated, so the hasher has its earlier content
}

func newWriter(dir string, o Options) (*writer, error) {
	if err := os.Mkdir(dir, directory.mode()); err != nil {
		return nil, err
	}
	info, err := os.Stat(dir)
	if err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	masked := info.Mode().Perm() != directory.mode()
	return &writer{Options: o, open: []*os.Root{root}, masked: masked, buffer: make([]byte, bufferSize), hasher: newHasher()}, nil
}

func (w *writer) root() *os.Root    { return w.open[0] }
func (w *writer) current() *os.Root { return w.open[len(w.names)] }

func (w *writer) close() {
	w.hasher.digest()
	w.leave(0)
	w.root().Close()
}

func (w *writer) finish(ctx context.Context) (_ Summary, err error) {
	if w.summary.Files == 0 && !w.AllowEmpty {
		return Summary{}, errors.New("it has no files")
	}
	w.summary.Digest = w.hasher.digest()
	if w.replaced {
		w.summary.Digest, err = Digest(ctx, w.root().Name())
	}
	return w.summary, err
}

func (w *writer) add(e entry, content io.Reader) error {
	parts := strings.Split(e.name, "/")
	if len(parts) > maxDepth {
		return fmt.Errorf("%.100q is more than %d directories deep", e.name, maxDepth)
	}
	if e.kind == directory {
		return w.enter(parts)
	}
	if err := w.reserve(e.size); err != nil {
		return err
	}
	if err := w.enter(parts[:len(parts)-1]); err != nil {
		return err
	}
	if e.kind == symlink {
		return w.addLink(e)
	}
	if err := w.addFile(e, content); err != nil {
		return fmt.Errorf("%q: %w", e.name, err)
	}
	return nil
}

// reserve checks the limits before an entry is written.
func (w *writer) reserve(size int64) error {
	switch {
	case w.entries == MaxEntries:
		return fmt.Errorf("it exceeds the limit of %d files and directories", MaxEntries)
	case size > MaxBytes-w.summary.Bytes:
		return fmt.Errorf("it exceeds the limit of %d GiB", MaxBytes>>30)
	case size+blockSize > w.Space:
		return ErrNoSpace
	}
	w.entries++
	w.summary.Bytes += size
	w.Space -= size + blockSize
	return nil
}

// enter makes a directory the current one, and creates the parts of its path that are missing.
func (w *writer) enter(parts []string) error {
	shared := 0
	for shared < min(len(parts), len(w.names)) && parts[shared] == w.names[shared] {
		shared++
	}
	if shared == len(parts) && shared == len(w.names) {
		return nil
	}
	w.leave(shared)
	for i := shared; i < len(parts); i++ {
		if err := w.makeDirectory(path.Join(parts[:i+1]...)); err != nil {
			return err
		}
		child, err := w.current().OpenRoot(parts[i])
		if err != nil {
			return err
		}
		w.names = append(w.names, parts[i])
		w.open = append(w.open, child)
	}
	return nil
}

func (w *writer) leave(depth int) {
	if w.handle != nil {
		w.handle.Close()
		w.handle = nil
	}
	for _, dir := range w.open[depth+1:] {
		dir.Close()
	}
	w.names = w.names[:depth]
	w.open = w.open[:depth+1]
}

func (w *writer) makeDirectory(name string) error {
	base := path.Base(name)
	err := w.current().Mkdir(base, directory.mode())
	if errors.Is(err, fs.ErrExist) {
		info, err := w.current().Lstat(base)
		if err == nil && !info.IsDir() {
			return fmt.Errorf("%q is used as a directory, but is a file or a link", name)
		}
		return err
	}
	if err == nil && w.masked {
		err = w.current().Chmod(base, directory.mode())
	}
	if err != nil {
		return err
	}
	w.hasher.begin(entry{name: name, kind: directory})
	return w.reserve(0)
}

// create replaces an earlier entry of the same name, as tar does.
func (w *writer) create(base string, try func() error) error {
	if err := try(); !errors.Is(err, fs.ErrExist) {
		return err
	}
	w.replaced = true
	if err := w.current().Remove(base); err != nil {
		return err
	}
	return try()
}

func (w *writer) addLink(e entry) error {
	allowed := w.OutsideLinks || w.AllowLink != nil && w.AllowLink(e.name, e.target)
	if !allowed && !staysInside(e.target, len(w.names)) {
		return fmt.Errorf("the link %q to %q %w; replace it with a copy, as tar -h does", e.name, e.target, ErrOutsideLink)
	}
	w.hasher.begin(e)
	base := path.Base(e.name)
	return w.create(base, func() error { return w.current().Symlink(e.target, base) })
}

// staysInside checks the target of a link that is depth directories below the root. It allows ".."
// only at the start, because any name before it could be another link.
func staysInside(target string, depth int) bool {
	for part := range strings.SplitSeq(target, "/") {
		switch part {
		case "", ".":
		case "..":
			depth--
		default:
			depth = min(depth, 0)
		}
	}
	return depth >= 0 && !path.IsAbs(target)
}

func (w *writer) addFile(e entry, content io.Reader) error {
	base := path.Base(e.name)
	head := w.buffer[:min(e.size, bufferSize)]
	if _, err := io.ReadFull(content, head); err != nil {
		return err
	}
	if isAppleDouble(base, head) {
		return nil
	}
	file, err := w.createFile(base, e.kind.mode())
	if err != nil {
		return err
	}
	w.hasher.begin(e)
	both := io.MultiWriter(file, w.hasher)
	_, err = both.Write(head)
	if rest := e.size - int64(len(head)); err == nil && rest > 0 {
		_, err = io.CopyBuffer(both, io.LimitReader(content, rest), w.buffer)
	}
	if err == nil && w.masked {
		err = w.current().Chmod(base, e.kind.mode())
	}
	w.summary.Files++
	return errors.Join(err, file.finish(e.modified))
}

func (w *writer) createFile(base string, mode fs.FileMode) (file output, err error) {
	if w.handle == nil {
		if w.handle, err = w.current().OpenFile(".", os.O_RDONLY|fastOpen, 0); err != nil {
			return file, err
		}
	}
	err = w.create(base, func() (err error) {
		file, err = createOutput(w.handle, base, mode)
		return err
	})
	return file, err
}

// isAppleDouble recognizes the files in which the tar of macOS stores extended attributes.
func isAppleDouble(base string, head []byte) bool {
	return strings.HasPrefix(base, "._") && bytes.HasPrefix(head, []byte{0, 5, 0x16, 7})
}
