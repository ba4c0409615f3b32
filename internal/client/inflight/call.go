// Package inflight tracks calls in flight and classifies how they end. The HTTP
// transport, the ingress and the gRPC balancer all use it, so a rollout gets the
// same evidence from each of them.
package inflight

import (
	"context"
	"errors"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
)

// Class is how a call is reported.
type Class uint8

// The classes of a finished call.
const (
	Unreported Class = iota // the caller's own error
	Succeeded
	Failed
	Abandoned // the caller left while waiting for the endpoint
)

// Ending is the event that finished a call.
type Ending uint8

// The events that finish a call.
const (
	Completed   Ending = iota // the response's status decides
	Cancelled                 // the caller left
	Expired                   // a deadline passed
	Unreachable               // there was no connection, or it broke before a response
	Broken                    // the connection broke during the response
	CallerError               // the request was invalid, or its body could not be read
)

// The reasons for which a Set aborts a call.
var (
	ErrTimeout       = errors.New("upstream timeout")
	ErrUploadStalled = errors.New("request body stalled")
	ErrWithdrawn     = errors.New("stream closed because its variant was withdrawn")
	// These are an ErrWithdrawn, because callers react to all of them by reconnecting.
	ErrOutsideBoundary error = withdrawn("stream closed because its endpoint is outside the caller's boundary")
	ErrDenied          error = withdrawn("stream closed because the caller has lost its access to the service")
	ErrClientClosed    error = withdrawn("call aborted because the client was closed")
)

type withdrawn string

func (w withdrawn) Error() string { return string(w) }

func (withdrawn) Unwrap() error { return ErrWithdrawn }

// Status is the endpoint's response status. The zero value means no response.
type Status struct {
	Code       string
	Failure    bool
	Unreadable bool // the response has a status, but it cannot be decoded
}

// Result is a classified call.
type Result struct {
	Class   Class
	Code    string
	Route   string
	Latency time.Duration // time spent waiting for the endpoint; for a stream, until its first response
	Aborted error         // why the Set aborted the call, or nil
}

// Aborter interrupts a call. Abort must not block or use the Call.
type Aborter interface{ Abort(cause error) }

// Call is one attempt on one endpoint. Set the exported fields before Set.Begin.
// Its methods are safe for concurrent use.
type Call struct {
	Endpoint, Variant string
	Address, Region   string        // of the endpoint
	Version           uint64        // of the snapshot that selected it
	Route             string        // from Routes
	Timeout           time.Duration // longest wait without progress; 0 = none
	Aborter           Aborter       // nil = cannot be interrupted
	Duplex            bool          // the caller may pause its upload indefinitely
	NoUploadTimeout   bool          // the server limits pauses in the upload, so Timeout does not
	StreamMethod      bool          // known to be a stream before any response
	UnknownMethod     bool          // a gRPC method that may or may not be a stream
	Preview           bool          // no evidence for a rollout, and not closed while its canary is at 0%

	set        *Set
	prev, next *Call // guarded by set.mu

	mu            sync.Mutex
	blocked       bool // the caller is waiting for headers or body data
	uploading     bool // the transport is waiting for the caller's request body
	uploadStalled bool // it once waited for a second or longer
	responded     bool
	established   bool // a stream that has had its first response
	unbounded     bool // the body has no declared length
	silent        bool // an event stream that has sent only headers
	draining      bool // the endpoint announced its shutdown during the call
	ended         bool
	aborted       error
	withdrawn     time.Time // zero while the variant receives traffic

	began, changed, respondedAt time.Duration // readings of now()
	waited, callerTime          time.Duration // totals up to changed
	firstWait, longestGap       time.Duration
}

var epoch = time.Now()

// now reads only the monotonic clock, which is cheaper than time.Now.
func now() time.Duration { return time.Since(epoch) }

func (c *Call) abortable() bool { return !c.ended && c.aborted == nil && c.Aborter != nil }

func (c *Call) waiting() bool { return c.blocked && !c.uploading }

// advance charges the time since the last change to the endpoint or the caller.
func (c *Call) advance() {
	t := now()
	d := t - c.changed
	c.changed = t
	c.uploadStalled = c.uploadStalled || c.uploading && d >= openAfter
	if !c.waiting() {
		c.callerTime += d
		return
	}
	c.waited += d
	if c.responded {
		c.longestGap = max(c.longestGap, d)
	}
}

// Blocked records whether the caller is waiting for response data.
func (c *Call) Blocked(on bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.advance()
	c.blocked, c.silent = on, c.silent && on
}

// Uploading records whether the transport is waiting for the request body.
func (c *Call) Uploading(on bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.advance()
	c.uploading = on
}

// Sending discards the time spent waiting before the caller's first message.
func (c *Call) Sending() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.advance()
	c.callerTime, c.waited = c.callerTime+c.waited, 0
}

// Responded records the arrival of response headers.
func (c *Call) Responded(unbounded bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.advance()
	c.blocked, c.responded, c.unbounded = false, true, unbounded
	c.respondedAt, c.firstWait = c.changed, c.waited
}

// Established marks the call as a stream that has had its first response. Its
// latency is the waiting time recorded so far.
func (c *Call) Established() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.established {
		c.established, c.firstWait = true, c.waited
	}
}

// EventStream is Established for a stream that may have sent only headers.
func (c *Call) EventStream() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.established {
		c.established, c.silent, c.firstWait = true, true, c.waited
	}
}

// progressing reports whether the response body is arriving at its usual pace.
func (c *Call) progressing(t time.Duration) bool {
	return c.responded && (!c.waiting() || t-c.changed < max(openAfter, 2*c.longestGap))
}

// stream also accepts a body without a length that has been flowing for a while.
func (c *Call) stream(t time.Duration) bool {
	return c.established || c.unbounded && c.waited-c.firstWait >= openAfter && c.progressing(t)
}

// End classifies the call and stops tracking it. Only the first End returns true.
func (c *Call) End(how Ending, status Status) (Result, bool) {
	c.mu.Lock()
	if c.ended {
		c.mu.Unlock()
		return Result{Aborted: c.aborted}, false
	}
	c.ended = true
	r := c.classify(how, status, now())
	c.mu.Unlock()
	c.set.remove(c)
	return r, true
}

func (c *Call) classify(how Ending, status Status, t time.Duration) Result {
	r := Result{Class: Succeeded, Code: status.Code, Route: c.Route, Latency: c.waited, Aborted: c.aborted}
	if c.waiting() {
		r.Latency += t - c.changed
	}
	// A caller that used over 90% of the time itself cannot blame the endpoint.
	slowCaller := !c.waiting() || c.callerTime > 9*r.Latency
	switch {
	case how == Completed:
	case errors.Is(c.aborted, ErrTimeout):
		r.Class, r.Code = Failed, "timeout"
		return r
	case errors.Is(c.aborted, ErrUploadStalled):
		how = CallerError
	case errors.Is(c.aborted, ErrWithdrawn):
		how = Cancelled
	}
	stream := c.stream(t)
	if c.established || stream && how != Completed {
		r.Latency = c.firstWait
	}
	switch {
	case how == CallerError:
		r.Class = Unreported
	case how == Unreachable && !c.Duplex && slowCaller && (c.uploadStalled || c.uploading && t-c.changed >= openAfter):
		r.Class = Unreported // the endpoint gave up on a stalled upload
	case how == Unreachable:
		r.Class, r.Code = Failed, "unreachable"
	case how == Broken && !(stream && c.draining):
		r.Class, r.Code = Failed, "reset"
	case status.Unreadable:
		r.Class = Unreported
	case status.Failure:
		r.Class = Failed
	case c.silent && c.waiting() && c.aborted == nil && (how == Cancelled || how == Expired):
		r.Class, r.Latency = Abandoned, t-c.began
	case how == Completed, stream:
	case how == Expired && !slowCaller:
		r.Class, r.Code = Failed, "timeout"
	case how == Cancelled && c.waiting(), c.Duplex:
		r.Class = Abandoned
	case !c.responded:
		r.Class = Unreported
	}
	return r
}

// Interrupted reports whether ctx has ended, and how. It compares the deadline with
// the clock because http.Client.Timeout and gRPC servers can end a call just before
// the context's own timer fires.
func Interrupted(ctx context.Context) (Ending, bool) {
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= 0 {
		return Expired, true
	}
	return Cancelled, ctx.Err() != nil
}

// GRPCStatus returns the default classification of a gRPC status code.
func GRPCStatus(code codes.Code) Status {
	switch code {
	case codes.Unknown, codes.DeadlineExceeded, codes.Unimplemented, codes.Internal, codes.Unavailable, codes.DataLoss:
		return Status{Code: code.String(), Failure: true}
	}
	return Status{Code: code.String()}
}
