package redis

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	"github.com/dodona-project/dodona/host/store/internal/dump"
)

// restoringFormat is the format of a store until its restore is complete. No release
// supports it, so no host uses or adopts a partial store.
const restoringFormat = 1 << 32

var errRestoring = fmt.Errorf("%w: a restore is in progress or was interrupted; wait for it, or run dona store restore again", store.ErrUnavailable)

// RestoreBackup loads a backup of an embedded store into a server that has no data for
// o.Target.Cluster, and adds the audit archive to o.Dir, which must not be in use. Any
// other server is rejected with [store.ErrRefused]. An interrupted restore can be repeated,
// also with another backup. Revisions continue as after [embedded.Restore].
func RestoreBackup(ctx context.Context, o Options, backup io.Reader) (embedded.BackupInfo, error) {
	o, err := o.withDefaults()
	if err != nil {
		return embedded.BackupInfo{}, err
	}
	if err := o.Target.Check(); err != nil {
		return embedded.BackupInfo{}, fmt.Errorf("%w: %w", store.ErrRefused, err)
	}
	quiet()
	b := &backend{o: o, log: o.Logger, keys: keysOf(o.Target.Cluster)}
	b.finder = newFinder(&b.o)
	defer b.finder.close()
	return embedded.DumpBackup(o.Dir, backup, func(d *dump.Dump) error {
		_, client, err := b.reach(ctx)
		if err != nil {
			return explain(err)
		}
		defer client.Close()
		r := &restorer{b: b, client: client, conn: client.Conn(), journal: b.keys.prefix + "restoring"}
		defer r.conn.Close()
		if err := r.begin(ctx); err != nil {
			return explain(err)
		}
		if err := d.ExtractArchive(); err != nil {
			return fmt.Errorf("the restore is incomplete; run it again: %w", err)
		}
		if err := r.load(ctx, d); err != nil {
			return fmt.Errorf("the restore is incomplete; run it again: %w", explain(err))
		}
		if err := r.replicate(ctx); err != nil {
			return fmt.Errorf("the restore is complete on the master, but a failover may interrupt it: %w", explain(err))
		}
		return nil
	})
}

// restorer writes a store in batches. Each batch advances the state in the generation
// record and requires the previous one, so a complete store has every batch.
type restorer struct {
	b       *backend
	client  *redis.Client
	conn    *redis.Conn // WAIT covers only the writes of its own connection
	journal string
	state   state

	keys  []string // the pending batch
	args  []any
	bytes int
}

// begin marks the server as being restored, replacing any earlier attempt.
func (r *restorer) begin(ctx context.Context) error {
	s, err := r.b.inspect(ctx, r.client)
	if err != nil {
		return err
	}
	if f := s.found; f.Remains || f.Exists && f.Format != restoringFormat {
		return fmt.Errorf("%w: %s is not empty: it has data of the cluster %q, which a host creates when it first starts; nothing was changed",
			store.ErrRefused, r.b.o.Target.String(), r.b.o.Target.Cluster)
	}
	if s.replicas < int64(r.b.o.Replicas) {
		return fmt.Errorf("%w: store.redis.replicas is %d, but %d are connected; nothing was changed", store.ErrUnavailable, r.b.o.Replicas, s.replicas)
	}
	r.state.id = newToken()
	done, err := r.b.install(ctx, r.client, &s, &r.state, "format", restoringFormat)
	if err == nil && !done {
		err = errors.New("a host or another restore has just written to the server; nothing was changed")
	}
	return err
}

func (r *restorer) load(ctx context.Context, d *dump.Dump) error {
	if err := r.deleteLeftovers(ctx); err != nil {
		return err
	}
	if err := r.copy(ctx, d); err != nil {
		return err
	}
	if err := r.replicate(ctx); err != nil {
		return err
	}
	clock := uint64(max(0, d.Clock.UnixMicro()))
	skew, err := r.b.skew(ctx, r.client, clock)
	if err != nil {
		return err
	}
	final := state{id: r.state.id, runID: r.state.runID, revision: d.Resume, hard: d.Resume, clock: clock, skew: skew}
	if r.b.o.Replicas == 0 {
		final.confirmed = d.Resume
	}
	r.queue("HSET", r.b.keys.meta, "format", d.Format, "generation", d.Generation, "kept", d.Revision, "first", d.Resume+1)
	if a := d.Adoption; a != nil {
		r.queue("HSET", r.b.keys.meta, "adopted", a.Reason, "adopted_by", a.Actor, "adopted_was", a.Found)
	}
	r.queue("DEL", r.journal)
	return r.send(ctx, final)
}

// deleteLeftovers deletes the keys that interrupted restores have written.
func (r *restorer) deleteLeftovers(ctx context.Context) error {
	for {
		keys, err := r.conn.ZRange(ctx, r.journal, 0, maxUnionWrites-1).Result()
		if err != nil || len(keys) == 0 {
			return err
		}
		for _, key := range keys {
			r.queue("DEL", key)
		}
		if err := r.flush(ctx); err != nil {
			return err
		}
	}
}

func (r *restorer) copy(ctx context.Context, d *dump.Dump) error {
	keys := &r.b.keys
	add := func(size int, command, key string, args ...any) error {
		r.queue(command, key, args...)
		if r.bytes += size; r.bytes < maxUnionBytes && len(r.keys) < maxUnionWrites {
			return nil
		}
		return r.flush(ctx)
	}
	for key, record := range d.Records {
		value := append(binary.BigEndian.AppendUint64(nil, record.Version), record.Value...)
		if err := add(len(value), "SET", keys.record(key), value); err != nil {
			return err
		}
	}
	for m := range d.Members {
		if err := add(len(m.Member), "ZADD", keys.index(m.Index), digits(m.Score), m.Member); err != nil {
			return err
		}
	}
	heads := map[string]uint64{}
	for e, err := range d.Entries {
		if err != nil {
			return err
		}
		heads[e.Log] = e.Seq
		if err := add(len(e.Payload), "XADD", keys.log(e.Log), digits(e.Seq)+"-0", "p", e.Payload); err != nil {
			return err
		}
	}
	for log, seq := range heads {
		if err := add(len(log), "HSET", keys.heads, log, digits(seq)); err != nil {
			return err
		}
	}
	return r.flush(ctx)
}

func (r *restorer) queue(command, key string, args ...any) {
	r.keys = append(r.keys, key)
	r.args = append(append(r.args, command, len(args)), args...)
}

// flush sends the pending batch. The state's revision counts the batches.
func (r *restorer) flush(ctx context.Context) error {
	next := r.state
	next.revision++
	return r.send(ctx, next)
}

func (r *restorer) send(ctx context.Context, next state) error {
	keys := append([]string{r.b.keys.meta, r.journal}, r.keys...)
	applied, err := restoreScript.Run(ctx, r.conn, keys, append([]any{r.state.String(), next.String()}, r.args...)...).Bool()
	if err != nil {
		return err
	}
	if !applied {
		return errors.New("another restore has started, or the server has lost data")
	}
	r.state, r.keys, r.args, r.bytes = next, nil, nil, 0
	return nil
}

// replicate waits until the required replicas have all batches.
func (r *restorer) replicate(ctx context.Context) error {
	want := r.b.o.Replicas
	if want == 0 {
		return nil
	}
	have, err := r.conn.Wait(ctx, want, time.Minute).Result()
	if err == nil && have < int64(want) {
		err = fmt.Errorf("only %d of %d replicas have confirmed the data", have, want)
	}
	return err
}
