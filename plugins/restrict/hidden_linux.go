package restrict

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
)

// enforce takes from this thread the right to read the hidden files.
func (h Hidden) enforce() error {
	if !h.Enforced() {
		return nil
	}
	l, err := h.resolve()
	if err != nil || len(l.hidden) == 0 {
		return err
	}
	// Without the second right, no file could move to another directory. A hidden one cannot.
	access := (readFile | unix.LANDLOCK_ACCESS_FS_REFER) & rights(LandlockVersion())
	ruleset, err := newRuleset(unix.LandlockRulesetAttr{Handled_access_fs: access})
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(ruleset) }()
	g := granter{layout: l, ruleset: ruleset, access: access, closed: l.closedFiles()}
	for _, path := range append([]string{"/"}, l.except...) {
		if err := g.grant(path); err != nil {
			return err
		}
	}
	err = restrictSelf(ruleset)
	if errors.Is(err, unix.EPERM) { // only with CAP_SYS_ADMIN can setuid programs keep working
		if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
			return fmt.Errorf("set no_new_privs: %w", err)
		}
		err = restrictSelf(ruleset)
	}
	return err
}

type fileID struct{ device, inode uint64 }

func idOf(st *unix.Stat_t) fileID { return fileID{uint64(st.Dev), st.Ino} } //nolint:unconvert // Dev is narrower on MIPS

// closedFiles identifies the hidden paths and the split directories. A rule is for an inode, so one
// for a hard link or a bind mount of them would open the original too.
func (l layout) closedFiles() map[fileID]bool {
	closed := map[fileID]bool{}
	for _, path := range l.hidden {
		for ; path != "/"; path = filepath.Dir(path) {
			var st unix.Stat_t
			if unix.Stat(path, &st) == nil {
				closed[idOf(&st)] = true
			}
		}
	}
	var root unix.Stat_t
	if unix.Stat("/", &root) == nil {
		closed[idOf(&root)] = true
	}
	return closed
}

type granter struct {
	layout
	ruleset int
	access  uint64
	closed  map[fileID]bool
}

// grant allows everything at and below a path that is not hidden.
func (g granter) grant(path string) error {
	if slices.Contains(g.hidden, path) {
		return nil
	}
	if g.isSplit(path) {
		return g.grantEntries(path)
	}
	fd, err := unix.Open(path, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil { // it was removed, or is a mount that does not work
		return nil
	}
	defer func() { _ = unix.Close(fd) }()
	var st unix.Stat_t
	if unix.Fstat(fd, &st) != nil {
		return nil
	}
	if st.Mode&unix.S_IFMT == unix.S_IFLNK || g.closed[idOf(&st)] { // a link's target decides
		return nil
	}
	if err := addRule(g.ruleset, fd, &st, g.access); err != nil {
		return fmt.Errorf("add a Landlock rule for %s: %w", path, err)
	}
	return nil
}

func (g granter) grantEntries(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil && !isUnreachable(err) {
		return err
	}
	for _, entry := range entries {
		if err := g.grant(filepath.Join(dir, entry.Name())); err != nil {
			return err
		}
	}
	if err == nil {
		return nil
	}
	// The user may enter it, but not list it, as with a /home of mode 0711.
	for _, path := range g.hidden {
		for ; isInside(path, dir); path = filepath.Dir(path) {
			if filepath.Dir(path) != dir {
				continue
			}
			if err := g.grant(path); err != nil {
				return err
			}
		}
	}
	return nil
}
