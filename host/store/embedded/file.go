package embedded

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"

	"go.etcd.io/bbolt"

	"github.com/dodona-project/dodona/host/internal/crash"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/datadir"
)

// file is the disk of a real store: one bbolt file. write is called by one
// goroutine; readLog by any.
type file struct {
	dir       string
	db        *bbolt.DB
	data      *os.File // the file that db uses
	format    uint32   // which each write records
	head      head     // as it is on disk
	persisted *state   // what is on disk; only its records, members and log heads are looked at
	unlock    func() error
	space     *space        // nil unless a host runs on the file
	logCheck  *logCheck     // deferred verification, until Open starts it
	touched   int64         // bytes of pages written since the mapping was last released
	syncs     atomic.Uint64 // commits that reached the disk, for tests

	adoption *store.Adoption // the newest one, which each write records
	known    datadir.Known   // by the data directory, before the file was opened
	unplaced bool            // an empty stand-in for a missing file, still named freshName
}

// growth is the least by which the file is made longer, as bbolt does.
const growth = 16 << 20

// releaseAfter limits how much of the file stays in the resident set. Records are read
// from memory, so only commits and log reads use bbolt's mapping.
const releaseAfter = 8 << 20

// For estimating how much a commit adds to the file.
const pageSize, treeDepth = 4096, 6

func (f *file) write(target *state, changed *dirty, reserved uint64, now int64) (heads map[string]logHead, err error) {
	defer func() {
		// bbolt asserts on damaged pages.
		if p := recover(); p != nil {
			err = fmt.Errorf("store: %s: %v", f.db.Path(), p)
		}
	}()
	tx, err := f.db.Begin(true)
	if err != nil {
		return nil, err
	}
	w := &writer{
		tx: tx, head: f.head, from: f.persisted, to: target,
		heads: make(map[string]logHead),
	}
	w.head.revision, w.head.reserved, w.head.clock = target.revision, reserved, max(now, f.head.clock)
	if err = w.all(changed); err == nil {
		meta := tx.Bucket(bucketMeta)
		err = errors.Join(putFormat(meta, f.format), putHead(meta, w.head), putAdoption(meta, f.adoption))
	}
	if err != nil {
		_ = tx.Rollback()
		return nil, err
	}
	if err := f.grow(tx.Size() + w.bytes); err != nil {
		_ = tx.Rollback()
		return nil, err
	}
	crash.Point("store.before-commit")
	id := tx.ID()
	if err := tx.Commit(); err != nil {
		if f.took(id) {
			return nil, fmt.Errorf("store: %s: partially written header: %w", f.db.Path(), err)
		}
		return nil, classify(err)
	}
	crash.Point("store.after-commit")
	f.syncs.Add(1)
	f.head, f.persisted = w.head, target.withoutTail()
	f.recordPages()
	stats := tx.Stats()
	if f.touched += stats.GetPageAlloc(); f.touched > releaseAfter {
		f.touched = 0
		releaseMapping(f.db.Info().Data, f.size())
	}
	return w.heads, nil
}

// size returns the bytes in all pages, used or free.
func (f *file) size() (n int64) {
	_ = f.db.View(func(tx *bbolt.Tx) error { n = tx.Size(); return nil }) // fails only when closed
	return n
}

func (f *file) recordPages() {
	if f.space != nil {
		stats := f.db.Stats()
		f.space.setPages(f.size(), int64(stats.FreePageN+stats.PendingPageN)*int64(f.db.Info().PageSize))
	}
}

// took tells whether bbolt goes on from a commit that it reported as failed: it
// has when the part of the head that counts was written before the error. Then
// the commit cannot be taken back, and not be vouched for either.
func (f *file) took(id int) (took bool) {
	err := f.db.View(func(tx *bbolt.Tx) error {
		took = tx.ID() >= id
		return nil
	})
	return took || err != nil
}

// grow makes the file long enough for what a commit may append. bbolt would do
// it, but its error does not tell a full disk from a failed fsync.
func (f *file) grow(size int64) error {
	info, err := f.data.Stat()
	if err != nil {
		return err
	}
	if size <= info.Size() {
		return nil
	}
	if err := f.data.Truncate(max(size, info.Size()+growth)); err != nil {
		return classify(err)
	}
	return f.data.Sync()
}

// classify turns an error of a write that can be tried again into the store's.
// Only a write may be: the same number from an fsync, which bbolt returns bare,
// means that data is lost.
func classify(err error) error {
	var path *fs.PathError
	if !errors.As(err, &path) || (path.Op != "write" && path.Op != "truncate" && path.Op != "open") {
		return err
	}
	switch {
	case errors.Is(path.Err, syscall.ENOSPC), errors.Is(path.Err, syscall.EDQUOT):
		return fmt.Errorf("%w: %w", store.ErrFull, err)
	case errors.Is(path.Err, syscall.EROFS):
		return fmt.Errorf("%w: %w", store.ErrReadOnly, err)
	}
	return err
}

// probeLen is the space that has to be there before a commit is tried again.
const probeLen = 256 << 10

func (f *file) probe() error {
	f.space.measure()
	path := filepath.Join(f.dir, probeName)
	p, err := os.OpenFile(path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return classify(err)
	}
	_, err = p.Write(make([]byte, probeLen))
	if cerr := p.Close(); err == nil {
		err = cerr
	}
	_ = os.Remove(path)
	if errors.Is(classify(err), store.ErrFull) && f.space.room() >= probeLen {
		return nil
	}
	return err
}

func (f *file) readLog(log string, from, to uint64, limit int) ([]store.LogEntry, error) {
	var found []store.LogEntry
	err := f.db.View(func(tx *bbolt.Tx) error {
		c := tx.Bucket(bucketLogs).Cursor()
		want := from
		for key, value := c.Seek(logEntryKey(log, from)); want <= to && len(found) < limit; key, value = c.Next() {
			if k, ok := parseLogKey(key); !ok || k.log != log || k.seq != want {
				return fmt.Errorf("store: %s: entry %d of log %s is missing", f.db.Path(), want, log)
			}
			rest, _, err := unseal(kindLog, key, value)
			if err != nil {
				return fmt.Errorf("store: %s: log %s: %w", f.db.Path(), log, err)
			}
			found = append(found, store.LogEntry{Seq: want, Payload: append([]byte{}, rest...)})
			want++
		}
		return nil
	})
	return found, err
}

func (f *file) close() error {
	err := f.db.Close()
	if f.unplaced {
		_ = os.Remove(filepath.Join(f.dir, freshName)) // a leftover does no harm
	}
	if uerr := f.unlock(); err == nil {
		err = uerr
	}
	return err
}
