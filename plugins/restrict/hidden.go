package restrict

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// Hidden names the files that a program must not read. All paths are absolute, and may be missing.
//
// Landlock can only allow. So each directory that leads to a hidden path is split: the program may
// read the other entries that it has when the program starts, and none that appear there later.
type Hidden struct {
	Paths  []string `json:"paths,omitempty"`  // files, and directories with all their content
	Except []string `json:"except,omitempty"` // readable although they are one of Paths, or inside one
}

// Enforced reports whether there is something to hide, and the kernel can do that.
func (h Hidden) Enforced() bool { return len(h.Paths) > 0 && LandlockVersion() > 0 }

// Allowing returns a copy with further exceptions.
func (h Hidden) Allowing(paths ...string) Hidden {
	h.Except = slices.Concat(h.Except, paths)
	return h
}

// linkDepth is how deep a hidden directory is searched for links to other places. That covers
// ca/KEY and admin/NAME/KEY, and does not read every directory of a large archive.
const linkDepth = 2

// A layout is a Hidden as it is on the disk now, without symbolic links.
type layout struct{ hidden, except []string }

func (h Hidden) resolve() (layout, error) {
	var l layout
	for _, path := range h.Except {
		if target, err := filepath.EvalSymlinks(path); err == nil && filepath.IsAbs(target) {
			l.except = append(l.except, target)
		}
	}
	for _, path := range h.Paths {
		if err := l.hide(path, linkDepth); err != nil {
			return l, fmt.Errorf("hide %s: %w", path, err)
		}
	}
	return l, nil
}

// hide skips what this user cannot read anyway, so that it splits no directory without need.
func (l *layout) hide(path string, depth int) error {
	const readable = 4 // R_OK
	target, err := filepath.EvalSymlinks(path)
	if err != nil {
		if _, err := os.Stat(path); isUnreachable(err) {
			return nil
		}
		return err
	}
	info, err := os.Stat(target)
	switch {
	case isUnreachable(err):
		return nil
	case err != nil:
		return err
	case slices.Contains(l.except, target), slices.Contains(l.hidden, target):
		return nil
	case info.IsDir():
		l.hidden = append(l.hidden, target)
		return l.hideLinks(target, depth)
	case info.Mode().IsRegular() && syscall.Access(target, readable) != syscall.EACCES:
		l.hidden = append(l.hidden, target)
	}
	return nil
}

// hideLinks hides the targets of the links in a hidden directory.
func (l *layout) hideLinks(dir string, depth int) error {
	if depth == 0 || slices.Contains(l.except, dir) {
		return nil
	}
	entries, err := os.ReadDir(dir)
	if isUnreachable(err) {
		return nil
	}
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		switch {
		case entry.Type() == fs.ModeSymlink:
			err = errors.Join(err, l.hide(path, depth-1))
		case entry.IsDir():
			err = errors.Join(err, l.hideLinks(path, depth-1))
		}
	}
	return err
}

func isUnreachable(err error) bool {
	causes := []error{fs.ErrNotExist, fs.ErrPermission, syscall.ENOTDIR, syscall.ELOOP}
	return slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) })
}

func isInside(path, dir string) bool {
	return path != dir && strings.HasPrefix(path, strings.TrimSuffix(dir, "/")+"/")
}

// isSplit reports whether a directory leads to a hidden path.
func (l layout) isSplit(dir string) bool {
	return slices.ContainsFunc(l.hidden, func(hidden string) bool { return isInside(hidden, dir) })
}

// ruleFor returns the file or directory whose rule makes a path readable.
func (l layout) ruleFor(path string) string {
	if slices.ContainsFunc(l.hidden, func(hidden string) bool { return isInside(path, hidden) }) {
		return path
	}
	for path != "/" && !l.isSplit(filepath.Dir(path)) {
		path = filepath.Dir(path)
	}
	return path
}

// resolverFiles are replaced while a machine runs, and no program finds a server without them.
var resolverFiles = []string{"/etc/resolv.conf", "/etc/hosts", "/etc/nsswitch.conf"}

// A Watch detects that a running program has lost a file that it needs, because the file was
// replaced in a split directory. It is not safe for concurrent use.
type Watch struct {
	layout layout
	rules  map[string]fs.FileInfo // by the path that the program needs; nil if it is missing
}

// Watch covers the exceptions and the files for name resolution. Call it before the program starts.
// It returns nil if nothing is hidden.
func (h Hidden) Watch() *Watch {
	if !h.Enforced() {
		return nil
	}
	l, err := h.resolve()
	if err != nil || len(l.hidden) == 0 { // the start reports the error
		return nil
	}
	w := &Watch{layout: l, rules: map[string]fs.FileInfo{}}
	for _, path := range slices.Concat(resolverFiles, h.Except) {
		w.rules[path] = w.rule(path)
	}
	return w
}

func (w *Watch) rule(path string) fs.FileInfo {
	target, err := filepath.EvalSymlinks(path)
	if err != nil || !filepath.IsAbs(target) {
		return nil
	}
	info, _ := os.Stat(w.layout.ruleFor(target)) // nil if it has just been removed
	return info
}

// Replaced returns a path that has become unreadable since the last call, or "".
func (w *Watch) Replaced() (replaced string) {
	if w == nil {
		return ""
	}
	for path, before := range w.rules {
		if now := w.rule(path); now != nil && !os.SameFile(before, now) {
			w.rules[path], replaced = now, path
		}
	}
	return replaced
}
