package store_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/store"
)

// flaky is a slow backend that fails in every way that the contract allows.
type flaky struct {
	*host
	dice sync.Mutex
	rng  *rand.Rand // nil: healthy
}

func (f *flaky) roll(n int) int {
	f.dice.Lock()
	defer f.dice.Unlock()
	if f.rng == nil {
		return n - 1
	}
	return f.rng.IntN(n)
}

func (f *flaky) delay(ctx context.Context) error {
	select {
	case <-time.After(time.Duration(f.roll(4)) * time.Millisecond):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (f *flaky) Read(ctx context.Context, q *store.Query) (*store.Answer, error) {
	if f.roll(20) == 0 {
		return nil, store.ErrUnavailable
	}
	return f.host.Read(ctx, q)
}

func (f *flaky) Commit(ctx context.Context, u *store.Union) (store.Outcome, error) {
	if err := f.delay(ctx); err != nil {
		return store.Outcome{}, err
	}
	fault := f.roll(20)
	if errs := []error{store.ErrFull, store.ErrUnavailable, store.ErrUnknown}; fault < len(errs) {
		return store.Outcome{}, errs[fault]
	}
	if fault == 3 {
		f.epoch.Add(1)
	}
	out, err := f.host.Commit(ctx, u)
	if fault == 4 {
		return store.Outcome{}, store.ErrUnknown
	}
	out.Durable = func(ctx context.Context) error {
		if fault == 5 {
			return store.ErrUnknown
		}
		return f.delay(ctx)
	}
	return out, err
}

// Every update returns, is applied as often as its result says, and leaves the engine
// usable. synctest turns a stuck queue into a deadlock panic.
func TestEngineAlwaysMakesProgress(t *testing.T) {
	errOwn := errors.New("rejected by the transaction")
	outcomes := []error{nil, errOwn, store.ErrFull, store.ErrUnavailable, store.ErrUnknown, context.DeadlineExceeded}
	seen := make([]int, len(outcomes))
	for seed := range uint64(60) {
		synctest.Test(t, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 0))
			b := &flaky{host: &host{server: newServer()}, rng: rand.New(rand.NewPCG(seed, 1))}
			e := store.New(b, store.Options{MaxBatchWrites: 2 + rng.IntN(12), MaxCached: 8})
			results := make([]error, 60)
			var wg sync.WaitGroup
			for i := range results {
				ctx := store.WithPriority(context.Background(), store.Priority(rng.IntN(3)-1))
				if rng.IntN(2) == 0 {
					var cancel context.CancelFunc
					ctx, cancel = context.WithTimeout(ctx, time.Duration(rng.IntN(30))*time.Millisecond)
					defer cancel()
				}
				d, reads, writes, fails := store.Durability(1+rng.IntN(2)), rng.IntN(12), rng.IntN(5), rng.IntN(10) == 0
				wg.Go(func() {
					results[i] = e.Update(ctx, d, func(tx store.Tx) error {
						if _, err := readOneByOne(tx, reads); err != nil {
							return err
						}
						if _, err := tx.Append("log", []byte{byte(i)}); err != nil {
							return err
						}
						if fails {
							return errOwn
						}
						return putKeys([]string{"0", "1", "2", "3"}[:writes]...)(tx)
					})
				})
				time.Sleep(time.Duration(rng.IntN(4)/3) * time.Millisecond)
			}
			wg.Wait()
			b.rng = nil
			if err := errors.Join(e.Update(context.Background(), store.Hard, putKeys("last")), e.Close()); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			applied := make([]int, len(results))
			for _, entry := range b.logs["log"] {
				applied[entry[0]]++
			}
			for i, err := range results {
				kind := slices.IndexFunc(outcomes, func(o error) bool { return errors.Is(err, o) })
				unknown := errors.Is(err, store.ErrUnknown) || errors.Is(err, context.DeadlineExceeded)
				if kind < 0 || applied[i] > 1 || !unknown && (applied[i] == 1) != (err == nil) {
					t.Fatalf("seed %d: update %d returned %v and was applied %d times", seed, i, err, applied[i])
				}
				seen[kind]++
			}
		})
	}
	if slices.Contains(seen, 0) {
		t.Errorf("the outcomes %v occurred %v times", outcomes, seen)
	}
}

func readOneByOne(tx store.ReadTx, n int) (versions []uint64, err error) {
	for i := range n {
		r, err := tx.Get(fmt.Sprint(i))
		if err != nil {
			return nil, err
		}
		versions = append(versions, r.Version)
	}
	return versions, nil
}

func TestCriticalUpdateOvertakesSaturatedQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, b := newStepped()
		defer e.Close()
		bulk := store.WithPriority(t.Context(), store.Bulk)
		var reports []<-chan error
		for range 1024 {
			reports = append(reports, enqueue(bulk, e, putKeys("report")))
		}
		wantResults(t, store.ErrBusy, enqueue(bulk, e, putKeys("report")))
		for range 8 {
			rollback := enqueue(store.WithPriority(t.Context(), store.Critical), e, putKeys("rollback"))
			for range 3 { // the batch in flight, at most one in arrival order, and its own
				b.next()
			}
			wantResults(t, nil, rollback)
		}
		close(b.step)
		wantResults(t, nil, append(reports, enqueue(bulk, e, putKeys("report")))...)
	})
}

func TestCriticalUpdatesDoNotStarveOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, b := newStepped()
		defer e.Close()
		defer close(b.step)
		enqueue(t.Context(), e, putKeys("first"))
		report := enqueue(store.WithPriority(t.Context(), store.Bulk), e, putKeys("report"))
		for range 20 {
			enqueue(store.WithPriority(t.Context(), store.Critical), e, putKeys("a", "b"))
		}
		for range 4 {
			b.next()
		}
		wantResults(t, nil, report)
	})
}

// fullServer rejects every batch that may not use its reserve.
type fullServer struct{ steppedBackend }

func (b fullServer) Commit(ctx context.Context, u *store.Union) (store.Outcome, error) {
	if !u.Reserve {
		return store.Outcome{}, store.ErrFull
	}
	return b.steppedBackend.Commit(ctx, u)
}

func TestRejectedUpdateDoesNotFailItsBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := fullServer{steppedBackend{&host{server: newServer()}, make(chan struct{})}}
		e := store.New(b, store.Options{})
		defer e.Close()
		hard := func(p store.Priority) <-chan error {
			done := make(chan error, 1)
			go func() { done <- store.Prioritized(e, p).Update(t.Context(), store.Hard, putKeys("k")) }()
			return done
		}
		first := enqueue(t.Context(), e, putKeys("first"))
		normal, critical, soft := hard(store.Normal), hard(store.Critical), enqueue(t.Context(), e, putKeys("lease"))
		close(b.step)
		wantResults(t, nil, first, critical, soft)
		wantResults(t, store.ErrFull, normal)
	})
}

// churning rewrites the first and the last key before each of its first reads.
type churning struct {
	*host
	keys, lookups int
}

func (c *churning) Read(ctx context.Context, q *store.Query) (*store.Answer, error) {
	if c.lookups += len(q.Records); c.lookups < c.keys/2 {
		c.revision++
		c.apply(store.TxWrites{Records: []store.Write{{Key: "0"}, {Key: fmt.Sprint(c.keys - 1)}}})
	}
	return c.host.Read(ctx, q)
}

func TestManyMissesCostLinearWork(t *testing.T) {
	const keys = 1000
	for _, kind := range []string{"view", "update"} {
		b := &churning{host: &host{server: newServer()}, keys: keys}
		e := store.New(b, store.Options{})
		var versions []uint64
		runs := 0
		read := func(tx store.ReadTx) (err error) {
			runs++
			versions, err = readOneByOne(tx, keys)
			return err
		}
		var err error
		if kind == "view" {
			err = e.View(t.Context(), read)
		} else {
			err = e.Update(t.Context(), store.Soft, func(tx store.Tx) error { return read(tx) })
		}
		if err := errors.Join(err, e.Close()); err != nil {
			t.Fatal(err)
		}
		t.Logf("%s: %d runs, %d lookups", kind, runs, b.lookups)
		if runs > 12 || b.lookups > 3*keys {
			t.Errorf("%s: want at most 12 runs and %d lookups", kind, 3*keys)
		}
		if versions[0] != versions[keys-1] {
			t.Errorf("%s: read revisions %d and %d together", kind, versions[0], versions[keys-1])
		}
	}
}

// stalled never completes a commit.
type stalled struct{ *host }

func (stalled) Commit(ctx context.Context, _ *store.Union) (store.Outcome, error) {
	<-ctx.Done()
	return store.Outcome{}, ctx.Err()
}

// A batch is cancelled when its last caller has timed out. That is not the callers' error.
func TestUpdatesOfAStalledBatchReportTheirDeadline(t *testing.T) {
	for range 50 { // the result and the deadline arrive together, and select takes either
		synctest.Test(t, func(t *testing.T) {
			e := store.New(stalled{&host{server: newServer()}}, store.Options{})
			defer e.Close()
			var results []<-chan error
			for _, timeout := range []time.Duration{time.Second, time.Minute, time.Minute} {
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				results = append(results, enqueue(ctx, e, putKeys("k")))
			}
			time.Sleep(time.Minute)
			wantResults(t, context.DeadlineExceeded, results...)
		})
	}
}
