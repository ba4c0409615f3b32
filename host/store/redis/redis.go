// Package redis is the store that several hosts share, on a Redis server, a master found
// through Sentinel, or the master of one Cluster slot. The host calls [Open], which succeeds
// while the server is down; [store.Info] then reports what the store is waiting for.
//
// One Lua script validates the reads of a batch of transactions and commits it atomically. An
// Update whose records are cached in the process costs one round trip. Hard updates then share
// a WAIT for the configured number of replicas. A View waits too, so no caller acts on data
// that a failover could undo.
//
// Each host saves the newest generation and revision that it has seen in its data directory. A
// server that is empty or behind them is foreign: reads and writes fail with
// [store.ErrForeign] until [Store.Adopt]. The server's identity, role and revision are checked
// on connection and every 500 ms, and every script checks the generation.
package redis

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/redis/go-redis/v9"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/datadir"
)

// Limits of one union; a larger transaction goes alone. A union of 512 records of
// 256 bytes keeps the server busy for about a millisecond.
const (
	maxUnionWrites = 512
	maxUnionBytes  = 256 << 10
)

// maxCalls is how many calls to the server one host has under way.
const maxCalls = 64

// Options of Open. What is left zero takes the default that is named.
type Options struct {
	// Target says where the server is and who we are there; see ParseURL.
	Target Target

	// Replicas is how many replicas must have a hard write before it is
	// acknowledged. It has to be the number of all there are, and the same on all
	// hosts. 0: hard writes do not wait for a replica.
	Replicas int

	// Dir is where this host remembers what it has seen of the server: its data
	// directory, for its owner only. It is made if it is not there.
	Dir string

	// RequireDurable rejects the creation of a cluster on a server that is known to
	// lose acknowledged writes, and raises an alarm about an existing one.
	RequireDurable bool

	// ReplicationOnly accepts a server whose disk does not protect hard writes. It requires Replicas.
	ReplicationOnly bool

	// Logger gets what happens to the server. nil: nothing is logged.
	Logger hclog.Logger

	// CallTimeout limits one call to the server. An interrupted commit is resolved within
	// four times as long. The default is 500 ms plus a second for each MiB that the call
	// transfers. An explicit value applies to calls of any size.
	CallTimeout time.Duration

	// Probe is how often the server is looked at: 500 ms. What was lost or went
	// back there is found within twice that.
	Probe time.Duration

	// Relist is how often each Watch fires without a notice: 30 s.
	Relist time.Duration

	scaleTimeout bool // CallTimeout is the default
}

func (o Options) withDefaults() (Options, error) {
	if o.Logger == nil {
		o.Logger = hclog.NewNullLogger()
	}
	if o.CallTimeout <= 0 {
		o.CallTimeout, o.scaleTimeout = 500*time.Millisecond, true
	}
	if o.Probe <= 0 {
		o.Probe = 500 * time.Millisecond
	}
	if o.Replicas < 0 || o.Replicas > MaxReplicas {
		return o, fmt.Errorf("%[1]w: store.redis.replicas must be between 0 and %[3]d, got %[2]d", store.ErrRefused, o.Replicas, MaxReplicas)
	}
	if o.Dir == "" {
		return o, fmt.Errorf("%w: data_dir is required to save the host's Redis checkpoint", store.ErrRefused)
	}
	return o, nil
}

// Store is an open store on a Redis server.
type Store struct {
	*store.Engine
	backend *backend
}

var _ store.Store = (*Store)(nil)

// Open opens the store. A server that is reached and must not be used as it is,
// such as one that may evict keys, is refused with [store.ErrRefused]; one that is
// away, or whose data is foreign, is waited for by the store that is returned.
func Open(ctx context.Context, o Options) (*Store, error) {
	o, err := o.withDefaults()
	if err != nil {
		return nil, err
	}
	if err := o.Target.Check(); err != nil {
		return nil, fmt.Errorf("%w: %w", store.ErrRefused, err)
	}
	quiet()
	file, seen, err := openMemory(o.Dir, o.Target.Cluster)
	if err != nil {
		return nil, err
	}
	b := &backend{
		o: o, log: o.Logger, keys: keysOf(o.Target.Cluster), process: newToken(), memory: file, seen: seen, known: datadir.Recall(o.Dir),
		clock: newClock(), losses: openLossDetector(&o), calls: make(chan struct{}, maxCalls),
		why:     &away{err: fmt.Errorf("%w: not connected yet", store.ErrUnavailable), since: time.Now()},
		changed: make(chan struct{}), poked: make(chan struct{}, 1), closing: make(chan struct{}),
	}
	b.field = "c:" + b.process
	b.first = []any{nil, b.field, nil, b.keys.notice} // what is nil depends on the link and the try
	b.finder = newFinder(&b.o)
	engine := store.New(b, store.Options{MaxBatchWrites: maxUnionWrites, MaxBatchBytes: maxUnionBytes, Relist: o.Relist})
	b.engine = engine
	if err := b.look(ctx); err != nil && errors.Is(err, store.ErrRefused) {
		b.finder.close()
		file.close()
		return nil, err
	}
	b.loops.Go(b.supervise)
	return &Store{Engine: engine, backend: b}, nil
}

// Adopt says to go on from what the server holds, although it is not what this
// host knows: what the server lacks is given up. It begins a new generation, which
// the other hosts take over, and a revision above all that was seen. Who said so and
// why is kept beside it and shown in [store.Info]. Data that is not foreign is refused
// with [store.ErrNotForeign], a server that cannot be looked at with its error.
func (s *Store) Adopt(ctx context.Context, actor, reason string) error {
	return s.backend.adopt(ctx, actor, reason)
}

// Alarms describes the conditions that need an operator's attention although the store is usable.
func (s *Store) Alarms() []string {
	return slices.Concat(s.backend.losses.alarms(), s.backend.clockAlarms(), s.backend.durabilityAlarms())
}

// quiet keeps the client library from writing to stderr: what it has to say comes
// with errors, too. The library has one log for the process.
var quiet = sync.OnceFunc(func() { redis.SetLogger(silence{}) })

type silence struct{}

func (silence) Printf(context.Context, string, ...any) {}

// newToken names a process, or a generation, in 16 hex digits.
func newToken() string {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails, and ends the program where it would
	return hex.EncodeToString(b[:])
}

// LogNames lists the store's logs.
func (s *Store) LogNames(ctx context.Context) (names []string, err error) {
	b := s.backend
	l, err := b.await(ctx, time.Now().Add(b.patience()))
	if err != nil {
		return nil, err
	}
	if err := b.call(func(ctx context.Context) error {
		heads, err := l.client.HGetAll(ctx, b.keys.heads).Result() // existing ACLs do not allow HKEYS
		names = slices.Collect(maps.Keys(heads))
		return err
	}); err != nil {
		return nil, explain(err)
	}
	return names, nil
}
