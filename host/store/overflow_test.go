package store_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/store"
)

// steppedBackend blocks each commit until the test sends on step or closes it.
type steppedBackend struct {
	*host
	step chan struct{}
}

func (b steppedBackend) Commit(ctx context.Context, u *store.Union) (store.Outcome, error) {
	<-b.step
	return b.host.Commit(ctx, u)
}

// next lets one commit finish and waits until the engine blocks again.
func (b steppedBackend) next() {
	b.step <- struct{}{}
	synctest.Wait()
}

// newStepped returns an engine whose batches are full after two writes.
func newStepped() (*store.Engine, steppedBackend) {
	b := steppedBackend{&host{server: newServer()}, make(chan struct{})}
	return store.New(b, store.Options{MaxBatchWrites: 2}), b
}

func putKeys(keys ...string) func(store.Tx) error {
	return func(tx store.Tx) error {
		for _, key := range keys {
			if err := tx.Put(key, []byte("x")); err != nil {
				return err
			}
		}
		return nil
	}
}

// enqueue starts an update and waits until it blocks.
func enqueue(ctx context.Context, e *store.Engine, fn func(store.Tx) error) <-chan error {
	done := make(chan error, 1)
	go func() { done <- e.Update(ctx, store.Soft, fn) }()
	synctest.Wait()
	return done
}

func wantResults(t *testing.T, want error, updates ...<-chan error) {
	t.Helper()
	synctest.Wait()
	for i, done := range updates {
		select {
		case err := <-done:
			if !errors.Is(err, want) {
				t.Fatalf("update %d returned %v, want %v", i, err, want)
			}
		default:
			t.Fatalf("update %d is blocked", i)
		}
	}
}

func TestCancelledOverflowDoesNotBlockWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, b := newStepped()
		ctx, cancel := context.WithCancel(t.Context())
		first := enqueue(t.Context(), e, putKeys("first"))
		full := enqueue(t.Context(), e, putKeys("a", "b"))
		cancelled := enqueue(ctx, e, putKeys("cancelled"))
		live := enqueue(t.Context(), e, putKeys("live"))
		b.next() // the second batch is committing; two calls did not fit
		cancel()
		wantResults(t, context.Canceled, cancelled)
		close(b.step)
		wantResults(t, nil, first, full, live, enqueue(t.Context(), e, putKeys("later")))
		if b.records["cancelled"].Exists() || !b.records["live"].Exists() {
			t.Errorf("committed records: %v", b.records)
		}
		if err := e.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

// lateDone reports cancellation through Err only. It models a caller that
// receives its result before it notices that its context is done.
type lateDone struct{ context.Context }

func (lateDone) Done() <-chan struct{} { return nil }

// A batch that is retried can grow, pushing out a call that already has its result.
func TestFinishedOverflowDoesNotBlockWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, b := newStepped()
		ctx, cancel := context.WithCancel(t.Context())
		first := enqueue(t.Context(), e, putKeys("first"))
		grows := enqueue(t.Context(), e, func(tx store.Tx) error {
			if _, err := tx.Get("uncached"); err != nil {
				return err
			}
			return putKeys("a", "b")(tx)
		})
		cancelled := enqueue(lateDone{ctx}, e, putKeys("cancelled"))
		cancel()
		b.next()
		wantResults(t, context.Canceled, cancelled)
		close(b.step)
		wantResults(t, nil, first, grows, enqueue(t.Context(), e, putKeys("later")))
		if err := e.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

func TestStalledFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, b := newStepped()
		defer e.Close()
		afterMinute := func(state string, want time.Duration) {
			t.Helper()
			time.Sleep(time.Minute)
			if got := e.StalledFor(); got != want {
				t.Errorf("%s: StalledFor() = %s, want %s", state, got, want)
			}
		}
		afterMinute("unused", 0)
		first := enqueue(t.Context(), e, putKeys("a"))
		afterMinute("commit blocked", time.Minute)
		second := enqueue(t.Context(), e, putKeys("b"))
		afterMinute("another update queued", 2*time.Minute)
		b.next()
		afterMinute("next commit blocked", time.Minute)
		b.next()
		wantResults(t, nil, first, second)
		afterMinute("idle", 0)
	})
}
