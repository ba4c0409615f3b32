package embedded

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"go.etcd.io/bbolt"

	"github.com/dodona-project/dodona/host/store/backup"
	"github.com/dodona-project/dodona/host/store/datadir"
)

// restoreGap is what Restore adds to the revision, so that none that was issued
// after the backup was made is issued again with other content.
const restoreGap = 1 << 32

var errInMemory = errors.New("store: an in-memory store cannot be backed up")

// markOffset is where the padding of a backup's two meta pages announces the archive
// that follows the last page, so that its loss is detected. bbolt ignores both.
const markOffset = 512

// backup copies the store first: a segment is written before its entries are trimmed,
// so the archive then has all that the copy lacks.
func (f *file) backup(w io.Writer) error {
	if err := f.db.View(func(tx *bbolt.Tx) error {
		_, err := tx.WriteTo(&marker{w: w, page: f.db.Info().PageSize})
		return err
	}); err != nil {
		return err
	}
	return backup.Write(w, f.dir)
}

// marker marks the first two pages that pass through it.
type marker struct {
	w    io.Writer
	page int
	head []byte
}

func (m *marker) Write(p []byte) (int, error) {
	if len(m.head) >= 2*m.page {
		return m.w.Write(p)
	}
	if m.head = append(m.head, p...); len(m.head) < 2*m.page {
		return len(p), nil
	}
	copy(m.head[markOffset:], backup.Magic)
	copy(m.head[m.page+markOffset:], backup.Magic)
	_, err := m.w.Write(m.head)
	return len(p), err
}

// BackupInfo describes the contents of a backup.
type BackupInfo struct {
	Store        bool // false for an archive-only backup
	Archive      bool // false for a copy of store.db, or a backup that has only that
	ArchiveFiles int
}

// ReadBackup verifies a backup's audit archive; [ReadFile] verifies its store. It calls fn, if that
// is not nil, with the archive's files. They are readable until fn returns.
func ReadBackup(path string, fn func(BackupInfo, map[string]*io.SectionReader) error) (BackupInfo, error) {
	if err := datadir.CheckFile(path); err != nil {
		return BackupInfo{}, err
	}
	f, err := os.Open(path)
	if err != nil {
		return BackupInfo{}, err
	}
	defer f.Close()
	info, tail, err := inspect(f)
	var files map[string]*io.SectionReader
	if err == nil && info.Archive {
		files, err = backup.Index(tail)
	}
	if err != nil {
		return info, refuse("%s: %w", path, err)
	}
	if fn != nil {
		err = fn(info, files)
	}
	return info, err
}

// inspect also returns what follows the store's pages.
func inspect(f *os.File) (info BackupInfo, tail *io.SectionReader, err error) {
	stat, err := f.Stat()
	if err != nil {
		return info, nil, err
	}
	var end int64
	if info.Archive = backup.HasMagic(f, 0); !info.Archive {
		v, err := newVerifier(f)
		if err != nil {
			return info, nil, err
		}
		info.Store, end = true, int64(v.pages)*int64(v.page)
		info.Archive = backup.HasMagic(f, end) || backup.HasMagic(f, markOffset) && backup.HasMagic(f, int64(v.page)+markOffset)
	}
	tail = io.NewSectionReader(f, end, stat.Size()-end)
	if info.Archive {
		info.ArchiveFiles, err = backup.Verify(tail)
	}
	return info, tail, err
}

// Restore makes dir a store with the content of a backup. The backup is verified
// as Open verifies a store, and what is wrong with it is refused with
// [store.ErrRefused], as is a directory that holds a store already or is in
// use: nothing is overwritten. Every revision of the restored store is above
// those of the one that the backup was made of, unless that one has gone on for
// more than 2^32 of them. The directory remembers the restored store, so that needs no adoption.
func Restore(dir string, backup io.Reader) error {
	_, err := RestoreBackup(dir, backup)
	return err
}

// RestoreBackup is Restore that also reports what the backup contained. An archive-only
// backup adds its files to dir and leaves any store there unchanged.
func RestoreBackup(dir string, r io.Reader) (BackupInfo, error) {
	return withBackup(dir, r, true, func(fresh *os.File, f *file, st *state, extract func() error) error {
		if err := extract(); err != nil {
			return err
		}
		if err := errors.Join(fresh.Truncate(f.size()), fresh.Sync()); err != nil {
			return err
		}
		f.known = datadir.Recall(dir)
		st.revision = max(f.head.reserved, f.known.Revision) + restoreGap
		if _, err := f.write(st, newDirty(st.revision), st.revision, f.head.clock); err != nil {
			return err
		}
		if err := os.Rename(fresh.Name(), filepath.Join(dir, dataName)); err != nil {
			return err
		}
		if err := syncDir(dir); err != nil {
			return err
		}
		return datadir.Remember(dir, f.identity())
	})
}

// withBackup locks dir, copies a backup into it, verifies the copy and passes it to use,
// along with a function that extracts the archive. An archive-only backup is just
// extracted. needEmpty rejects any other backup if dir has a store.
func withBackup(dir string, r io.Reader, needEmpty bool, use func(fresh *os.File, f *file, st *state, extract func() error) error) (info BackupInfo, err error) {
	if err := datadir.Prepare(dir); err != nil {
		return info, err
	}
	unlock, err := datadir.Lock(dir, Options{}.withDefaults().LockTimeout)
	if err != nil {
		return info, err
	}
	defer unlock()
	path, in := filepath.Join(dir, dataName), bufio.NewReader(r)
	if start, _ := in.Peek(pageHeader + metaSize); !bytes.HasPrefix(start, []byte(backup.Magic)) {
		if _, err := os.Lstat(path); err == nil && needEmpty {
			return info, refuse("%s exists; move it elsewhere before restoring a backup", path)
		} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return info, err
		}
		// Reject an unrelated file before copying it.
		if len(start) == pageHeader+metaSize {
			if _, err := parseBoltHead(start); err != nil {
				return info, refuse("backup: first meta page: %w", err)
			}
		}
	}
	if err := os.Remove(filepath.Join(dir, freshName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return info, err
	}
	fresh, err := datadir.OpenOwned(filepath.Join(dir, freshName))
	if err != nil {
		return info, err
	}
	defer os.Remove(fresh.Name()) // unless use has renamed it
	defer fresh.Close()
	if _, err := io.Copy(fresh, in); err != nil {
		return info, err
	}
	info, tail, err := inspect(fresh)
	if err != nil {
		return info, refuse("backup: %w", err)
	}
	extract := func() error {
		if !info.Archive {
			return nil
		}
		return backup.Extract(tail, dir)
	}
	if !info.Store {
		return info, extract()
	}
	if err := verify(fresh.Name()); err != nil {
		return info, refuse("backup: %w", err)
	}
	f, st, err := load(fresh.Name())
	if err != nil {
		return info, refuse("backup: %w", err)
	}
	defer f.db.Close()
	return info, use(fresh, f, st, extract)
}
