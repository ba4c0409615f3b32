package embedded

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/go-hclog"
	"go.etcd.io/bbolt"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/datadir"
)

// Names in the data directory.
const (
	dataName  = "store.db"
	freshName = "store.db.new" // being created; never anybody's data
	probeName = "store.probe"
)

func refuse(format string, args ...any) error {
	return fmt.Errorf("%w: "+format, append([]any{store.ErrRefused}, args...)...)
}

// openFile locks dir, verifies or creates its file, and loads it. It does not write to a foreign one.
func openFile(dir string, o Options) (f *file, st *state, err error) {
	if err := datadir.Prepare(dir); err != nil {
		return nil, nil, err
	}
	unlock, err := datadir.Lock(dir, o.LockTimeout)
	if err != nil {
		return nil, nil, err
	}
	defer func() {
		if err != nil {
			_ = unlock()
		}
	}()
	var known datadir.Known
	if o.Recognize {
		known = datadir.Recall(dir)
	}
	_, err = os.Lstat(filepath.Join(dir, dataName))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if o.Used && known.Store == "" {
			known.Store = datadir.Embedded
		}
		f, st, err = loadNew(dir, known.Store != "")
	case err == nil:
		f, st, err = loadExisting(dir, o.Logger)
	default:
		err = fmt.Errorf("store: %w", err)
	}
	if err != nil {
		return nil, nil, err
	}
	f.dir, f.unlock, f.known = dir, unlock, known
	f.space = newSpace(f.dir, f.data)
	f.recordPages()
	f.space.measure()
	if f.whyForeign() != "" {
		return f, st, nil
	}
	if err := f.beginWrites(st, f.head.reserved, o.Logger); err != nil {
		if f.logCheck != nil {
			_ = f.logCheck.pin.Rollback()
		}
		_ = f.db.Close()
		return nil, nil, err
	}
	return f, st, nil
}

// loadNew creates an empty store. If it stands in for a lost one, it gets its name only when it is
// adopted, so that an operator can still put a file back or restore a backup.
func loadNew(dir string, lost bool) (*file, *state, error) {
	path := filepath.Join(dir, freshName)
	err := create(path, newID())
	if err == nil && !lost {
		path = filepath.Join(dir, dataName)
		err = errors.Join(os.Rename(filepath.Join(dir, freshName), path), syncDir(dir))
	}
	if err != nil {
		return nil, nil, fmt.Errorf("store: create %s: %w", filepath.Join(dir, dataName), err)
	}
	f, st, err := verifyAndLoad(path)
	if err == nil {
		f.unplaced = lost
	}
	return f, st, err
}

func loadExisting(dir string, log hclog.Logger) (*file, *state, error) {
	path := filepath.Join(dir, dataName)
	if err := datadir.CheckFile(path); err != nil {
		return nil, nil, err
	}
	f, st, err := loadFromCheckpoint(dir)
	if err == nil {
		return f, st, nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		log.Info("store: ignoring the checkpoint and verifying the whole file", "reason", err)
	}
	return verifyAndLoad(path)
}

// beginWrites makes the first write to a loaded file. Revisions continue after from.
func (f *file) beginWrites(st *state, from uint64, log hclog.Logger) error {
	if err := f.raiseFormat(log); err != nil {
		return err
	}
	st.revision = from
	if _, err := f.write(st, newDirty(st.revision), from+revisionBlock, f.head.clock); err != nil {
		return fmt.Errorf("store: %s: reserve revisions: %w", f.db.Path(), err)
	}
	return nil
}

func damaged(path string, err error) error {
	if errors.Is(err, store.ErrRefused) {
		return err
	}
	if errors.Is(err, fs.ErrPermission) {
		return refuse("%s: %w; nothing was changed: the data directory and its files must belong to the user that runs the host, so correct their owner with chown -R", path, err)
	}
	return refuse("%s: %w; nothing was changed: move the file elsewhere and restore a backup", path, err)
}

func boltOptions() *bbolt.Options {
	return &bbolt.Options{
		Timeout:      time.Second,
		FreelistType: bbolt.FreelistMapType,
		// The list of free pages is found again at open, by the scan that
		// verifies the file anyway; on disk it would be one more thing to write
		// in each commit, and to be damaged.
		NoFreelistSync: true,
		NoGrowSync:     true, // file.grow does it
	}
}

// create makes the file of an empty store. The caller then moves it to its place,
// so that a crash leaves a whole one or none.
func create(fresh string, id id) error {
	if err := os.Remove(fresh); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	db, err := bbolt.Open(fresh, 0o600, boltOptions())
	if err != nil {
		return err
	}
	err = db.Update(func(tx *bbolt.Tx) error {
		for _, name := range [][]byte{bucketRecords, bucketIndexes, bucketLogs} {
			if _, err := tx.CreateBucket(name); err != nil {
				return err
			}
		}
		meta, err := tx.CreateBucket(bucketMeta)
		if err != nil {
			return err
		}
		return errors.Join(
			meta.Put(keyProgram, []byte(programName)),
			putFormat(meta, store.Format),
			putHead(meta, head{id: id}),
		)
	})
	if err == nil {
		// A second commit, so that neither of bbolt's two heads is the one of
		// the file without anything in it.
		err = db.Update(func(tx *bbolt.Tx) error { return putHead(tx.Bucket(bucketMeta), head{id: id}) })
	}
	if cerr := db.Close(); err == nil {
		err = cerr
	}
	return err
}

func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	err = d.Sync()
	if cerr := d.Close(); err == nil {
		err = cerr
	}
	return err
}

func putFormat(meta *bbolt.Bucket, format uint32) error {
	return meta.Put(keyFormat, binary.BigEndian.AppendUint32(nil, format))
}

func putHead(meta *bbolt.Bucket, h head) error {
	value, _ := seal(kindHead, keyHead, h.rest())
	return meta.Put(keyHead, value)
}

// openBolt opens a file that was verified.
func openBolt(path string) (db *bbolt.DB, data *os.File, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%v", p)
		}
	}()
	o := boltOptions()
	if info, err := os.Stat(path); err == nil {
		// To grow its mapping, bbolt blocks writes until all readers finish, and a backup
		// or a log check reads for a long time.
		o.InitialMmapSize = int(min(info.Size()+256<<20, math.MaxInt))
	}
	o.OpenFile = func(name string, flag int, mode fs.FileMode) (*os.File, error) {
		data, err = os.OpenFile(name, flag&^os.O_CREATE, mode)
		return data, err
	}
	db, err = bbolt.Open(path, 0o600, o)
	return db, data, err
}
