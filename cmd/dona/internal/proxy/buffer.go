package proxy

import (
	"cmp"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"strconv"
	"sync/atomic"
)

const (
	bufferBlock = 16 << 10 // memory is reserved as the body arrives, not as it is announced
	// minBufferTotal limits all buffered bodies together, unless four of the largest need more.
	minBufferTotal = 256 << 20
)

var errBuffersFull = errors.New("request buffers are full")

// bodyBuffers holds request bodies in memory until they are complete, so that a slow client
// does not occupy a synchronous worker.
type bodyBuffers struct {
	limit int64 // of one body; 0 = no buffering
	total atomic.Int64
}

// fill reads the whole request body and replaces it with one of known length. If that fails,
// it sends the response. In either case, the caller must release the reserved bytes.
func (b *bodyBuffers) fill(w *response, r *http.Request) (reserved int64, ok bool) {
	blocks, size, err := b.read(r, &reserved)
	switch {
	case err == nil:
		r.Body, r.ContentLength, r.TransferEncoding, r.Trailer = io.NopCloser(&blocks), size, nil, nil
		delete(r.Header, "Expect")
		return reserved, true
	case errors.As(err, new(*http.MaxBytesError)):
		w.rejectTooLarge()
	case errors.Is(err, errBuffersFull):
		w.Header().Set("Retry-After", "1")
		w.reject(http.StatusServiceUnavailable, "buffers_full", "too many uploads in progress\n")
	case errors.Is(err, os.ErrDeadlineExceeded):
		w.reject(http.StatusRequestTimeout, "client_timeout", "timed out reading the request body\n")
	default:
		w.reject(http.StatusBadRequest, "bad_request", "invalid request\n")
	}
	w.result.Err = err
	return reserved, false
}

func (b *bodyBuffers) read(r *http.Request, reserved *int64) (blocks net.Buffers, size int64, err error) {
	limit := b.limit
	if r.ContentLength > limit {
		return nil, 0, &http.MaxBytesError{Limit: limit}
	}
	body := http.MaxBytesReader(nil, r.Body, limit)
	for err == nil {
		// The extra byte gives the last read room to find the end.
		room := min(bufferBlock-1, cmp.Or(max(r.ContentLength, 0), limit)-size) + 1
		*reserved += room
		if total := b.total.Add(room); total > minBufferTotal && total/4 > limit {
			return nil, 0, errBuffersFull
		}
		block, filled := make([]byte, room), 0
		for filled < len(block) && err == nil {
			var n int
			n, err = body.Read(block[filled:])
			filled += n
		}
		blocks, size = append(blocks, block[:filled]), size+int64(filled)
	}
	if err == io.EOF { //nolint:errorlint // as io.Reader specifies
		err = nil
	}
	return blocks, size, err
}

func (b *bodyBuffers) release(reserved int64) { b.total.Add(-reserved) }

// reject sends an error response to a request that was not routed.
func (w *response) reject(status int, reason, text string) {
	w.result.Service, w.result.Reason, w.complete = w.server.config.Ingress.Service, reason, true
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Content-Length", strconv.Itoa(len(text)))
	w.WriteHeader(status)
	_, _ = io.WriteString(w, text)
}
