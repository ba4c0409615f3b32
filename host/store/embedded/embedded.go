// Package embedded is the single-host store: one bbolt file in the data directory. The host
// and the CLI's offline commands call [Open]. Tests call [OpenMemory], which uses no disk.
//
// Transactions run on records and indexes in memory; log entries are read from the file. Soft
// writes reach the disk within a second, or with the next hard commit. Concurrent hard commits
// share two fsyncs, of the data and of the file header. A View waits until the hard writes
// that it sees are durable, so no caller acts on data that a crash could undo. A soft Update
// does not wait.
//
// Open verifies the whole file and never replaces it. It returns [store.ErrRefused] for a
// locked or unprotected directory, a corrupt or unrecognized file, or a newer format. After a
// clean shutdown, long logs are verified in the background. If that or an fsync fails, the
// store closes and calls [Options].Fatal.
//
// With [Options].Recognize, a file that is missing, of another store or older than the directory
// remembers is foreign: reads and writes fail with [store.ErrForeign] until [Store.Adopt].
//
// While the disk is full or read-only, reads continue and writes fail with [store.ErrFull] or
// [store.ErrReadOnly]; recovery is automatic. Writes that did not reach the disk are rolled
// back, together with the soft writes that followed them.
package embedded

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"io"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/dodona-project/dodona/host/store"
)

// Options of Open. The zero value is right outside tests.
type Options struct {
	// Logger gets what happens to the disk. nil: nothing is logged.
	Logger hclog.Logger

	// Fatal is called once, on a goroutine of its own, when the store has
	// closed itself because the disk broke its promise. The process has to end:
	// what is on disk can only be told by opening it again. nil: nobody is told
	// except by ErrClosed.
	Fatal func(error)

	// Clock is what the store's clock runs by. It is read at open, and from
	// then on only the time that has passed counts; with the default, time.Now,
	// that is monotonic time, and a change of the wall clock has no effect. A
	// clock that goes back makes the store's stand still.
	Clock func() time.Time

	// Flush is how long soft writes stay in memory at most. 0 means 1 s.
	Flush time.Duration

	// Probe is how often a full or read-only disk is tried. 0 means 1 s.
	Probe time.Duration

	// LockTimeout is how long Open waits for another host to leave the
	// directory. 0 means 1 s.
	LockTimeout time.Duration

	// Relist is how often each Watch fires without a change. 0 means 30 s.
	Relist time.Duration

	// Recognize compares the file with the store that the directory remembers, if any, and
	// keeps that memory current.
	Recognize bool

	// Remember makes a directory that remembers no store remember this one.
	Remember bool

	// Used means that a host has run in the directory, so a missing file is a
	// loss even if the directory remembers no store.
	Used bool
}

func (o Options) withDefaults() Options {
	if o.Logger == nil {
		o.Logger = hclog.NewNullLogger()
	}
	if o.Clock == nil {
		o.Clock = time.Now
	}
	if o.Flush <= 0 {
		o.Flush = time.Second
	}
	if o.Probe <= 0 {
		o.Probe = time.Second
	}
	if o.LockTimeout <= 0 {
		o.LockTimeout = time.Second
	}
	return o
}

// Store is an open embedded store.
type Store struct {
	*store.Engine
	backend *backend
	file    *file // nil in memory

	lastWritten time.Time
}

var _ store.Store = (*Store)(nil)

// Open opens the store in dir, or creates both. The directory has to be for its
// owner only (0700), its files too (0600). It is locked until Close: a second
// Open of it, by any process, fails within LockTimeout. A store of an earlier format is
// copied to store.db.format-N, and then raised to [store.Format].
func Open(dir string, o Options) (*Store, error) {
	o = o.withDefaults()
	f, st, err := openFile(dir, o)
	if err != nil {
		return nil, err
	}
	b := &backend{
		disk:     f,
		space:    f.space,
		clock:    newClock(o.Clock, f.head.clock),
		cur:      st,
		issued:   st.revision,
		reserved: f.head.reserved,
		info: store.Info{Backend: "embedded", ID: hex.EncodeToString(f.head.id[:]), Durability: "durable",
			Format: f.format, Kept: newest(st), First: st.revision + 1, Adoption: f.adoption},
		foreign: f.whyForeign(),
	}
	remembers := o.Remember || f.known.Store != ""
	if remembers && b.foreign == "" {
		b.log, b.known = o.Logger, f.identity()
		b.remember()
	}
	lastWritten := time.Unix(0, f.head.clock)
	s := run(b, o)
	s.file, s.lastWritten = f, lastWritten
	if check := f.logCheck; check != nil {
		f.logCheck = nil
		b.checking.Go(func() { b.verifyLogs(check, f.db.Path()) })
	}
	return s, nil
}

// newest is the highest version of any record.
func newest(st *state) (version uint64) {
	for _, rec := range st.records.all {
		version = max(version, rec.Version)
	}
	return version
}

// OpenMemory returns a store that keeps nothing on disk: everything is as in an
// opened one, except that hard writes are durable at once, and gone with the
// process. It is for tests; it may be used inside a testing/synctest bubble.
func OpenMemory(o Options) *Store {
	o = o.withDefaults()
	b := &backend{
		disk:     noDisk{},
		clock:    newClock(o.Clock, 0),
		cur:      newState(),
		reserved: revisionBlock,
		info:     store.Info{Backend: "embedded", ID: newID().hex(), Durability: "not durable: kept in memory only", Format: store.Format, First: 1},
	}
	return run(b, o)
}

func run(b *backend, o Options) *Store {
	b.log, b.fatal, b.every, b.probe = o.Logger, o.Fatal, o.Flush, o.Probe
	b.dirty = newDirty(b.cur.revision)
	engine := store.New(b, store.Options{Relist: o.Relist})
	b.notify = engine.NotifyAll
	b.start()
	return &Store{Engine: engine, backend: b}
}

// Backup writes a copy of the store and the audit archive to w,
// as of its newest hard commit and
// without stopping anyone. Put as store.db into a directory of its own, or given
// to [Restore], it is a store.
func (s *Store) Backup(w io.Writer) error {
	if s.file == nil {
		return errInMemory
	}
	if _, err := s.backend.Snapshot(); errors.Is(err, store.ErrForeign) {
		return err
	}
	return s.file.backup(w)
}

type id [16]byte

func newID() (n id) {
	_, _ = rand.Read(n[:]) // never fails, and ends the program where it would
	return n
}

func (n id) hex() string { return hex.EncodeToString(n[:]) }

// Syncs returns how many commits have reached the disk since Open. Each costs
// two fsyncs.
func (s *Store) Syncs() uint64 {
	if s.file == nil {
		return 0
	}
	return s.file.syncs.Load()
}

// LogNames lists the store's logs.
func (s *Store) LogNames(context.Context) (names []string, err error) {
	s.backend.mu.Lock()
	cur, err := s.backend.cur, s.backend.unusable()
	s.backend.mu.Unlock()
	if err != nil {
		return nil, err
	}
	cur.logs.ascend("", func(name string, _ logHead) bool {
		names = append(names, name)
		return true
	})
	return names, nil
}
