package proxy

import (
	"net/http"
	"sync/atomic"
)

const (
	// minHeaderBudget lets a few connections multiplex many ordinary requests.
	minHeaderBudget = 8 << 20

	// ordinaryStreams is how many streams of each connection are limited only by their headers.
	ordinaryStreams = 250

	// extraStreamBytes is about what a quiet stream needs for its goroutines and buffers.
	extraStreamBytes = 60 << 10
)

// streamCountKey is for the *atomic.Int64 that counts the streams of a request's connection.
type streamCountKey struct{}

// A streamCharge is what an HTTP/2 request has added to the counters. The zero value is nothing.
type streamCharge struct {
	streams *atomic.Int64
	budget  *atomic.Int64
	bytes   int64
}

func (c streamCharge) release() {
	if c.streams != nil {
		c.streams.Add(-1)
	}
	if c.budget != nil {
		c.budget.Add(-c.bytes)
	}
}

// overloaded counts a request as in flight until finish, and reports whether it exceeds a limit.
// The headers of HTTP/2 requests may use as much memory as those of HTTP/1.1 could, with its
// one request for each connection. On a public listener, the further streams of a connection have
// a separate budget of that size, so that a few connections cannot crowd out all others.
func (w *response) overloaded() bool {
	s := w.server
	inFlight := s.inFlight.Add(1)
	exceeded := s.config.MaxRequests > 0 && inFlight > s.config.MaxRequests
	if w.request.ProtoMajor != 2 {
		return exceeded
	}
	w.charge = streamCharge{budget: &s.headerBytes, bytes: headerSize(w.request)}
	if !s.besideApplication {
		w.charge.streams, _ = w.request.Context().Value(streamCountKey{}).(*atomic.Int64)
	}
	isExtra := w.charge.streams != nil && w.charge.streams.Add(1) > ordinaryStreams
	if isExtra {
		w.charge.budget = &s.extraBytes
		w.charge.bytes += extraStreamBytes
	}
	total := w.charge.budget.Add(w.charge.bytes)
	exceeded = exceeded || total > minHeaderBudget && total/maxHeaderBytes >= int64(s.config.MaxConnections)
	if exceeded && isExtra { // a response would hold the stream for as long as its client does not read
		w.result.Reason = "overloaded"
		panic(http.ErrAbortHandler)
	}
	return exceeded
}

func headerSize(r *http.Request) int64 {
	const fieldOverhead = 32 // as HTTP/2 counts it
	size := len(r.Method) + len(r.Host) + len(r.RequestURI)
	for name, values := range r.Header {
		for _, value := range values {
			size += len(name) + len(value) + fieldOverhead
		}
	}
	return int64(size)
}
