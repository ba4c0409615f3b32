package redis

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/dodona-project/dodona/host/store"
)

// rounds are the waits for replicas of one link. All who want to know that what
// they have written or read is confirmed join the next round; one is under way.
type rounds struct {
	mu   sync.Mutex
	next *round
	wake chan struct{}
}

// round is one marker and one WAIT. It confirms what was on the server before it
// began, whoever has written that.
type round struct {
	wanted bool // under rounds.mu
	done   chan struct{}
	err    error // set before done is closed
}

func newRound() *round { return &round{done: make(chan struct{})} }

// errShort means that not enough replicas have answered.
var errShort = errors.New("too few replicas")

// join returns the next round, which is begun as soon as it can be.
func (r *rounds) join() *round {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.next.wanted = true
	select {
	case r.wake <- struct{}{}:
	default:
	}
	return r.next
}

// take begins the next round, if anybody wants it.
func (r *rounds) take() *round {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.next.wanted {
		return nil
	}
	now := r.next
	r.next = newRound()
	return now
}

func (r *rounds) wanted() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.next.wanted
}

// confirmsWrites reports whether durable writes wait for a round. With Sentinels they do even if
// no replica is required, because the round also checks that the server is still the master.
func (o *Options) confirmsWrites() bool { return o.Replicas > 0 || o.Target.Kind == Sentinel }

// confirm makes the rounds of l until it is given up.
func (b *backend) confirm(l *link) {
	for {
		select {
		case <-l.gone:
			// A round that is joined from here on is never begun; wait tells.
			return
		case <-l.rounds.wake:
		}
		for r := l.rounds.take(); r != nil; r = l.rounds.take() {
			r.err = b.confirmOnce(l)
			close(r.done)
		}
	}
}

// confirmOnce writes the marker and waits for the replicas, on one connection.
func (b *backend) confirmOnce(l *link) error {
	before := b.seenNow()
	var r reply
	var n int64
	millis := (b.o.CallTimeout * 4 / 5).Milliseconds()
	err := b.call(func(ctx context.Context) error {
		args := []any{l.whose, b.field, digits(l.confirmed.Load()), b.clock.estimate()}
		for _, whole := range []bool{false, true} {
			pipe := l.client.Pipeline()
			var mark, wait *redis.Cmd
			if whole {
				mark = markScript.Eval(ctx, pipe, []string{b.keys.meta}, args...)
			} else {
				mark = markScript.EvalSha(ctx, pipe, []string{b.keys.meta}, args...)
			}
			if b.o.Replicas > 0 {
				wait = pipe.Do(ctx, "WAIT", b.o.Replicas, millis)
			}
			_, err := pipe.Exec(ctx)
			if redis.HasErrorPrefix(mark.Err(), "NOSCRIPT") {
				continue // without a marker the WAIT says nothing
			}
			if err != nil {
				return err
			}
			r, err = parseReply(mark.Result())
			if err != nil || wait == nil {
				return err
			}
			n, err = wait.Int64()
			return err
		}
		return errors.New("the server did not cache the loaded script")
	})
	if err != nil {
		b.trouble(l, err)
		return explain(err)
	}
	if err := b.heed(l, before, r, r.revision); err != nil {
		return err
	}
	if n < max(int64(b.o.Replicas), l.candidates.Load(), 1) {
		if err := b.checkMaster(l); err != nil {
			return err
		}
	}
	if n < int64(b.o.Replicas) {
		b.poke()
		return fmt.Errorf("%w: %d of %d confirmed", errShort, n, b.o.Replicas)
	}
	l.confirmed.Store(max(l.confirmed.Load(), r.hard))
	b.mu.Lock()
	if b.link == l && b.seen.ID == l.id {
		b.seen.Hard = max(b.seen.Hard, r.hard)
	}
	b.mu.Unlock()
	if !l.rounds.wanted() && r.confirmed < r.hard {
		b.announce(l) // otherwise the next marker carries it
	}
	return nil
}

// announce writes down what is confirmed, for the other hosts.
func (b *backend) announce(l *link) {
	err := b.call(func(ctx context.Context) error {
		_, err := run(ctx, l.client, markScript, []string{b.keys.meta}, []any{l.whose, b.field, digits(l.confirmed.Load()), b.clock.estimate()})
		return err
	})
	if err != nil {
		b.trouble(l, err) // the next look makes it good
	}
}

// wait waits for a round of l.
func (l *link) wait(ctx context.Context, r *round, within time.Duration) error {
	timer := time.NewTimer(within)
	defer timer.Stop()
	select {
	case <-r.done:
		return r.err
	default:
	}
	select {
	case <-r.done:
		return r.err
	case <-ctx.Done():
		return ctx.Err()
	case <-l.gone:
		return errMoved
	case <-timer.C:
		return fmt.Errorf("%w: timed out waiting for replica confirmation", store.ErrUnavailable)
	}
}

// durable waits until a revision that was written or read through origin is confirmed. Connected
// replicas get the extra time to receive a large write.
func (b *backend) durable(ctx context.Context, origin *link, r *round, revision uint64, extra time.Duration) error {
	start := time.Now()
	deadline := start.Add(b.patience() + extra)
	for l := origin; ; r = l.rounds.join() {
		cause := l.wait(ctx, r, time.Until(deadline))
		if cause == nil || cause == ctx.Err() { //nolint:errorlint // the engine compares it
			return cause
		}
		receiving := time.Since(start) < extra && l.online.Load() >= int64(b.o.Replicas)
		if errors.Is(cause, errShort) && !receiving || !time.Now().Before(deadline) {
			return unconfirmed(cause)
		}
		var err error
		l, err = b.follow(ctx, origin, revision, deadline, extra)
		if errors.Is(err, errLost) {
			return err
		}
		if err == nil {
			err = b.pause(ctx, time.Millisecond)
		}
		if err != nil {
			return unconfirmed(cause)
		}
	}
}

// replicaGrace is how long reads wait for missing replicas. After that they return unconfirmed
// writes, because otherwise one such write would keep every rollback from the callers.
const replicaGrace = 5 * time.Second

func (l *link) setOnline(replicas int64, required int) {
	if l.online.Store(replicas); replicas >= int64(required) {
		l.shortSince.Store(nil)
	} else {
		l.shortSince.CompareAndSwap(nil, new(time.Now()))
	}
}

func (l *link) replicasLost() bool {
	since := l.shortSince.Load()
	return since != nil && time.Since(*since) > replicaGrace
}

// shown waits until what a View has read is confirmed.
func (b *backend) shown(ctx context.Context, l *link, r *round) error {
	err := l.wait(ctx, r, b.patience())
	if errors.Is(err, errShort) {
		return fmt.Errorf("%w: cannot return data that is not confirmed by the replicas: %w", store.ErrUnavailable, err)
	}
	return err
}
