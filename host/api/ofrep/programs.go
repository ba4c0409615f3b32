package ofrep

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

const (
	maxAge      = 250 * time.Millisecond // of a program before the store is read again
	maxIdle     = 10 * time.Minute
	readTimeout = 5 * time.Second
)

// program is an immutable compiled snapshot.
type program struct {
	*decide.Program // nil if the service does not exist
	keys            []string
	snapshot        *service.Snapshot
	checked         time.Time
	stale           bool // the last read of the store failed
}

type cachedProgram struct {
	current    atomic.Pointer[program]
	refreshing sync.Mutex
}

// program returns a service's flags. It polls the store on demand instead of subscribing
// to the service's feed, where it would count as a client that drains must wait for.
func (e *Evaluator) program(ctx context.Context, name string) (*program, error) {
	entry, ok := e.programs.Load(name)
	if !ok {
		entry, _ = e.programs.LoadOrStore(name, &cachedProgram{})
	}
	cached := entry.(*cachedProgram)
	last := cached.current.Load()
	switch {
	case last != nil && time.Since(last.checked) < maxAge:
		return last, nil
	case last == nil || !last.stale:
		cached.refreshing.Lock()
	case !cached.refreshing.TryLock(): // during an outage, only one request waits for the store
		return last, nil
	}
	defer cached.refreshing.Unlock()
	if current := cached.current.Load(); current != last {
		return current, nil
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	var next program
	if last != nil {
		next = *last
	}
	err := e.refresh(ctx, name, &next)
	if next.Program == nil { // unknown names must not fill the cache
		e.programs.CompareAndDelete(name, cached)
		if err != nil {
			return nil, err
		}
	}
	next.checked, next.stale = time.Now(), err != nil
	cached.current.Store(&next)
	return &next, nil
}

// refresh leaves p unchanged if it fails. Other requests share the result, so it
// continues if this one is cancelled.
func (e *Evaluator) refresh(ctx context.Context, name string, p *program) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), readTimeout)
	defer cancel()
	var built *service.Snapshot
	err := e.Store.View(ctx, func(tx store.ReadTx) error {
		exists, err := e.Plane.Exists(tx, name)
		if built = nil; exists && err == nil {
			built, err = e.Plane.Build(tx, name, p.snapshot)
		}
		return err
	})
	if err != nil || built == p.snapshot {
		return err
	}
	if built == nil {
		*p = program{}
		return nil
	}
	compiled, err := decide.Compile(built.Config, nil)
	if err == nil {
		compiled.RecordUses(func() { e.used.Store(compiled, nil) })
		*p = program{Program: compiled, keys: compiled.FlagKeys(), snapshot: built}
	}
	return err
}

func (e *Evaluator) evictIdle() {
	for name, entry := range e.programs.Range {
		if p := entry.(*cachedProgram).current.Load(); p == nil || time.Since(p.checked) > maxIdle {
			e.programs.Delete(name)
		}
	}
}
