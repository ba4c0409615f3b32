package donagrpc

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/dodona-project/dodona/internal/client/inflight"
)

// history is what earlier picks for one RPC have left behind.
type history struct {
	tried       []string // endpoints on which an attempt failed
	unreachable []string // variants already charged with having no connection
	parked      *call    // waiting for its connection
	unroutable  bool     // already reported as failing in the caller
}

// histories holds the running RPCs that have a history. gRPC gives a picker no RPC
// identifier, but all attempts of an RPC, and no others, share one Done channel.
type histories struct {
	size  atomic.Int64
	mu    sync.Mutex
	byRPC map[<-chan struct{}]*history
}

// resume returns an RPC's history. The caller takes over the parked call.
func (s *histories) resume(ctx context.Context) (out history) {
	if s.size.Load() == 0 {
		return out
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if h := s.byRPC[ctx.Done()]; h != nil {
		out = *h
		h.parked = nil
	}
	return out
}

// update changes an RPC's history. When the RPC ends, the history is deleted and a
// call that is still parked is reported.
func (s *histories) update(ctx context.Context, change func(*history)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.byRPC[ctx.Done()]
	if h == nil {
		if s.byRPC == nil {
			s.byRPC = map[<-chan struct{}]*history{}
		}
		h = &history{}
		s.byRPC[ctx.Done()] = h
		s.size.Add(1)
		context.AfterFunc(ctx, func() {
			s.mu.Lock()
			delete(s.byRPC, ctx.Done())
			s.mu.Unlock()
			s.size.Add(-1)
			if h.parked != nil {
				how, _ := inflight.Interrupted(ctx)
				h.parked.end(how, inflight.Status{})
			}
		})
	}
	change(h)
}
