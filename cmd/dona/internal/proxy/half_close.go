package proxy

import (
	"sync"
	"time"
)

const (
	// A client that closes its direction within halfCloseWindow of its request has not given up
	// waiting. It still reads, or wants the request delivered without a response.
	halfCloseWindow = 20 * time.Millisecond

	// halfClosePatience limits such a request, because nothing shows when its client leaves.
	halfClosePatience = time.Minute
)

// halfClose tells a half-closed connection from an abandoned request, on the ports of dona run.
// A nil *halfClose takes every end of a connection for the latter.
type halfClose struct {
	mu       sync.Mutex
	received time.Time
	limit    *time.Timer // nil until a half-close is recognized
}

// noteRequest is called when a whole request has arrived.
func (h *halfClose) noteRequest() {
	if h != nil {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.received = time.Now()
	}
}

// recognize is called when the client has stopped sending. If it returns true, abort is called later.
func (h *halfClose) recognize(abort func()) bool {
	if h == nil {
		return false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.limit == nil && time.Since(h.received) < halfCloseWindow {
		h.limit = time.AfterFunc(halfClosePatience, abort)
	}
	return h.limit != nil
}

func (h *halfClose) stop() {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.limit != nil {
		h.limit.Stop()
	}
}
