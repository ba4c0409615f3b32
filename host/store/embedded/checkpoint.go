package embedded

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"hash/fnv"
	"io/fs"
	"os"
	"path/filepath"

	"go.etcd.io/bbolt"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/datadir"
	"github.com/dodona-project/dodona/internal/text/textfile"
)

const (
	checkpointName = "store.checkpoint"
	kindCheckpoint = 'c'
	// minCheckpointEntries is the log length below which verifying everything at
	// startup takes only milliseconds.
	minCheckpointEntries = 10_000
)

// A checkpoint is written at a clean shutdown. It holds all that the next start
// would otherwise have to read the logs for, and is valid for one start.
//
// bbolt visits every page on opening unless its meta page points to a freelist, and
// the store has none. So the freelist is left in an unreferenced page, and the meta page
// points to it only while the store opens.
type checkpoint struct {
	Commit      uint64 // bbolt transaction ID
	Freelist    uint64 // page ID
	FreelistSum uint32
	Logs        []logRange
	Digest      uint64 // the logs' part of head.digest
	Entries     uint64 // and of head.entries
}

type logRange struct {
	Name        []byte
	First, Last uint64
}

// saveCheckpoint must be the last write before the database is closed.
func (f *file) saveCheckpoint() error {
	c := checkpoint{Digest: f.head.digest}
	f.persisted.logs.ascend("", func(name string, h logHead) bool {
		c.Logs = append(c.Logs, logRange{[]byte(name), h.trimmed + 1, h.last})
		c.Entries += h.last - h.trimmed
		return true
	})
	if c.Entries < minCheckpointEntries {
		return nil
	}
	for key, r := range f.persisted.records.all {
		c.Digest -= share(kindRecord, recordSum([]byte(key), r))
	}
	for name, x := range f.persisted.indexes.all {
		for member, score := range x.scores.all {
			c.Digest -= share(kindIndex, checksum(kindIndex, indexKey(name, score, member), nil))
		}
	}
	f.db.NoFreelistSync = false
	if err := f.db.Update(func(*bbolt.Tx) error { return nil }); err != nil {
		return err
	}
	v, err := newVerifier(f.data)
	if err != nil {
		return err
	}
	page, err := v.read(v.head.freelist)
	if err := errors.Join(err, v.setFreelist(noFreelist)); err != nil {
		return err
	}
	c.Commit, c.Freelist, c.FreelistSum = v.head.txid, v.head.freelist, crc32.Checksum(page, castagnoli)
	text, err := json.Marshal(c)
	if err != nil {
		return err
	}
	text, _ = seal(kindCheckpoint, nil, text)
	return datadir.WriteFile(filepath.Join(f.dir, checkpointName), text)
}

// setFreelist rewrites the newest meta page, which fits in one sector.
func (v *verifier) setFreelist(page uint64) error {
	meta, at := make([]byte, metaSize), v.head.offset+pageHeader
	if _, err := v.file.ReadAt(meta, at); err != nil {
		return err
	}
	native.PutUint64(meta[32:], page)
	sum := fnv.New64a()
	_, _ = sum.Write(meta[:metaSize-8])
	native.PutUint64(meta[metaSize-8:], sum.Sum64())
	if _, err := v.file.WriteAt(meta, at); err != nil {
		return err
	}
	return v.file.Sync()
}

// takeCheckpoint reads and removes the checkpoint.
func takeCheckpoint(dir string) (*checkpoint, error) {
	path := filepath.Join(dir, checkpointName)
	text, err := textfile.ReadRaw(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if err := errors.Join(err, os.Remove(path)); err != nil {
		return nil, err
	}
	if text, _, err = unseal(kindCheckpoint, nil, text); err != nil {
		return nil, err
	}
	c := new(checkpoint)
	return c, json.Unmarshal(text, c)
}

var errStaleCheckpoint = errors.New("the store has changed since the checkpoint")

// loadFromCheckpoint verifies and loads everything but the logs, and leaves those to
// file.logCheck. After an error the caller verifies the whole file instead.
func loadFromCheckpoint(dir string) (*file, *state, error) {
	c, err := takeCheckpoint(dir)
	if err != nil {
		return nil, nil, err
	}
	path := filepath.Join(dir, dataName)
	data, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return nil, nil, err
	}
	defer data.Close()
	v, err := newVerifier(data)
	if err != nil {
		return nil, nil, err
	}
	if page, err := v.read(c.Freelist); err != nil || v.head.txid != c.Commit || crc32.Checksum(page, castagnoli) != c.FreelistSum {
		return nil, nil, errStaleCheckpoint
	}
	v.skipLogs = true
	if err := v.tree(v.head.root, nil, nil, 0); err != nil {
		return nil, nil, err
	}
	if err := v.setFreelist(c.Freelist); err != nil {
		return nil, nil, err
	}
	f, st, err := loadWith(path, c)
	if err != nil {
		return nil, nil, errors.Join(err, v.setFreelist(noFreelist))
	}
	pin, err := f.db.Begin(false)
	if err != nil {
		return nil, nil, errors.Join(err, f.db.Close())
	}
	v.file, v.skipLogs = f.data, false
	f.logCheck = &logCheck{verifier: v, want: c, pin: pin}
	return f, st, nil
}

// logCheck is the verification that a start from a checkpoint has deferred.
type logCheck struct {
	verifier *verifier
	want     *checkpoint
	pin      *bbolt.Tx // keeps the pages from being reused
}

// run verifies the logs as they were at startup. It returns store.ErrClosed if stop
// closes first.
func (c *logCheck) run(stop <-chan struct{}) error {
	defer func() { _ = c.pin.Rollback() }()
	var digest, entries uint64
	c.verifier.visit = func(key, value []byte) error {
		select {
		case <-stop:
			return store.ErrClosed
		default:
		}
		_, sum, err := unseal(kindLog, key, value)
		digest += share(kindLog, sum)
		entries++
		return err
	}
	if err := c.verifier.bucket(c.verifier.logs); err != nil {
		return err
	}
	if entries != c.want.Entries || digest != c.want.Digest {
		return fmt.Errorf("contains %d log entries that do not match the %d recorded at shutdown", entries, c.want.Entries)
	}
	return nil
}

// verifyLogs runs a deferred check and has the store close itself if that fails.
func (b *backend) verifyLogs(c *logCheck, path string) {
	switch err := c.run(b.closing); {
	case err == nil:
		b.log.Info("store: verified the logs", "entries", c.want.Entries)
	case !errors.Is(err, store.ErrClosed):
		b.mu.Lock()
		b.corrupt = fmt.Errorf("%s: %w; restore a backup", path, err)
		b.mu.Unlock()
		b.poke()
	}
}
