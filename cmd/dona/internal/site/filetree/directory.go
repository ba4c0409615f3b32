package filetree

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
)

// Copy copies the directory source to the new directory destination.
func Copy(ctx context.Context, source, destination string, o Options) (Summary, error) {
	if contains(source, filepath.Dir(destination)) {
		return Summary{}, fmt.Errorf("%s contains the directory to which it would be copied", source)
	}
	w, err := newWriter(destination, o)
	if err != nil {
		return Summary{}, err
	}
	defer w.close()
	if err := walk(ctx, source, w.add); err != nil {
		return Summary{}, err
	}
	return w.finish(ctx)
}

func contains(outer, inner string) bool {
	want, outerErr := os.Stat(outer)
	dir, innerErr := filepath.EvalSymlinks(inner)
	if outerErr != nil || innerErr != nil {
		return false // the copy reports the error
	}
	for previous := ""; dir != previous; previous, dir = dir, filepath.Dir(dir) {
		if info, err := os.Stat(dir); err == nil && os.SameFile(info, want) {
			return true
		}
	}
	return false
}

// Digest reads a tree. The result equals that of its Summary unless the tree has changed.
func Digest(ctx context.Context, dir string) (string, error) {
	h := newHasher()
	buffer := make([]byte, bufferSize)
	err := walk(ctx, dir, func(e entry, content io.Reader) error {
		h.begin(e)
		_, err := io.CopyBuffer(h, io.LimitReader(content, e.size), buffer)
		return err
	})
	return h.digest(), err
}

// A visitor gets each entry of a tree. Only a file has content.
type visitor func(e entry, content io.Reader) error

// walk follows no link, and reads large directories in parts.
func walk(ctx context.Context, dir string, visit visitor) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	return walkDirectory(ctx, root, "", visit)
}

func walkDirectory(ctx context.Context, dir *os.Root, prefix string, visit visitor) error {
	list, err := dir.OpenFile(".", os.O_RDONLY|fastOpen, 0)
	if err != nil {
		return err
	}
	defer list.Close()
	for ctx.Err() == nil {
		names, err := list.Readdirnames(256)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		for _, name := range names {
			if err := walkEntry(ctx, dir, name, path.Join(prefix, name), visit); err != nil {
				return err
			}
		}
	}
	return ctx.Err()
}

// walkEntry visits what dir has at source, under the given name.
func walkEntry(ctx context.Context, dir *os.Root, source, name string, visit visitor) error {
	info, err := dir.Lstat(source)
	if err != nil {
		return err
	}
	switch info.Mode().Type() {
	case fs.ModeDir:
		if err := visit(entry{name: name, kind: directory}, nil); err != nil {
			return err
		}
		child, err := dir.OpenRoot(source)
		if err != nil {
			return err
		}
		defer child.Close()
		return walkDirectory(ctx, child, name, visit)
	case fs.ModeSymlink:
		target, err := dir.Readlink(source)
		if err != nil {
			return err
		}
		return visit(entry{name: name, kind: symlink, target: target}, nil)
	case 0:
		file, err := dir.OpenFile(source, os.O_RDONLY|fastOpen, 0)
		if err != nil {
			return err
		}
		defer file.Close()
		return visit(entry{name: name, kind: fileKind(info.Mode()), size: info.Size(), modified: info.ModTime()}, file)
	}
	return unsupported(name)
}
