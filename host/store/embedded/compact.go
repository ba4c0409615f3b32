package embedded

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"

	"github.com/dodona-project/dodona/host/store/datadir"
)

// Compact rewrites the store in dir without its free pages and returns the size of
// its pages before and after. The store must not be open, and the volume needs room
// for the copy. The copy is verified before it atomically replaces the original.
func Compact(dir string) (before, after int64, err error) {
	path, fresh := filepath.Join(dir, dataName), filepath.Join(dir, freshName)
	if err := datadir.CheckFile(path); err != nil {
		return 0, 0, err
	}
	unlock, err := datadir.Lock(dir, Options{}.withDefaults().LockTimeout)
	if err != nil {
		return 0, 0, err
	}
	defer unlock()
	src, _, err := verifyAndLoad(path)
	if err != nil {
		return 0, 0, err
	}
	defer src.db.Close()
	for _, name := range []string{freshName, ballastName, checkpointName} {
		if err := os.Remove(filepath.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return 0, 0, err
		}
	}
	defer os.Remove(fresh)
	if after, err = src.compactTo(fresh); err != nil {
		return 0, 0, fmt.Errorf("the store is unchanged; cannot write its compacted copy: %w", err)
	}
	if err := os.Rename(fresh, path); err != nil {
		return 0, 0, err
	}
	return src.size(), after, syncDir(dir)
}

func (f *file) compactTo(path string) (size int64, err error) {
	db, err := bbolt.Open(path, 0o600, boltOptions())
	if err != nil {
		return 0, err
	}
	if err := errors.Join(bbolt.Compact(db, f.db, 16<<20), db.Close()); err != nil {
		return 0, err
	}
	copied, _, err := verifyAndLoad(path)
	if err != nil {
		return 0, err
	}
	defer copied.db.Close()
	if os.Geteuid() == 0 { // under sudo, the file must still belong to the host's user
		var st unix.Stat_t
		if err := unix.Fstat(int(f.data.Fd()), &st); err != nil {
			return 0, err
		}
		if err := copied.data.Chown(int(st.Uid), int(st.Gid)); err != nil {
			return 0, err
		}
	}
	return copied.size(), copied.data.Sync()
}
