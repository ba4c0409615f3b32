package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"google.golang.org/grpc"
)

// firstFrame bounds how long a host may take to answer a watch.
const firstFrame = 10 * time.Second

// errSilent says that a host took a stream, or a report, and did not answer in time.
var errSilent = fmt.Errorf("no response within %v", firstFrame)

// A follower is the part of a watch that depends on what is watched: a service's snapshot, the
// ingress rules or a server's callers. [Client.startWatch] chooses the hosts and paces the attempts.
type follower interface {
	// stream opens a stream to a's host, and passes it to [receive]. Probes call it concurrently, so
	// outside of receive's callbacks it may use the watch's state only with the startup's lock held.
	stream(ctx context.Context, a *attempt) error
	// streamEnded records why an attempt has failed. It is called with the startup's lock held.
	streamEnded(a *attempt, err error)
	// maxDelay returns the longest wait before the next attempt.
	maxDelay() time.Duration
	// startFromDisk applies the disk cache, or else the responses of hosts without a store, by
	// calling applyStale.
	startFromDisk(applyStale func())
}

// An attempt is one stream to one host.
type attempt struct {
	start     *startup
	host      *host
	reconnect *reconnector // nil for a probe, which ends with its first message

	cancel   context.CancelCauseFunc
	late     *time.Timer // cancels the attempt unless a message arrives
	response func()      // applies the message of a probe
	current  bool        // the host has brought the watch up to date
}

func (a *attempt) isProbe() bool { return a.reconnect == nil }

// follow makes one attempt after another, beginning with h, until ctx ends.
func follow(ctx context.Context, start *startup, h *host) {
	c := start.client
	reconnect := c.newReconnector()
	for h != nil {
		start.try(h)
		a := &attempt{start: start, host: h, reconnect: reconnect}
		err := a.run(ctx)
		a.noteEnd(err)
		if ctx.Err() != nil {
			return
		}
		if errors.Is(err, errRenamed) {
			continue // nothing is wrong with the host
		}
		c.note(h, err)
		if isDenial(err) {
			start.end() // the host has responded, so the disk cache must not overrule it
		}
		start.Lock()
		start.hostFailed(h, err)
		start.follower.streamEnded(a, err)
		start.Unlock()
		if storeProblem(err) || outlivedCertificate(err) {
			reconnect.retry.Applied() // the host is up, so keep polling it for the end of the problem
		}
		// A host that sent a corrupt snapshot is up, and can send the whole one soon.
		delay := reconnect.retry.Next(errors.Is(err, errFull) || c.another(h))
		h = reconnect.wait(ctx, h, err, min(delay, start.follower.maxDelay()))
	}
}

// run returns the error that has ended the stream. Only a probe can return nil.
func (a *attempt) run(ctx context.Context) error {
	c := a.start.client
	if _, err := c.api(ctx, a.host); err != nil {
		return err
	}
	ctx, a.cancel = context.WithCancelCause(ctx)
	defer a.cancel(nil)
	a.late = time.AfterFunc(firstFrame, func() { a.cancel(errSilent) })
	defer a.late.Stop()
	leave := c.stay(a.host, a.cancel)
	defer leave()

	err := a.start.follower.stream(ctx, a)
	if errors.Is(err, io.EOF) {
		return errors.New("the host closed the stream")
	}
	return cmp.Or(context.Cause(ctx), err)
}

// worked records that the host has sent a usable message.
func (a *attempt) worked() {
	if a.isProbe() {
		return
	}
	a.reconnect.applied()
	a.start.client.note(a.host, nil)
	if !a.current {
		a.current = true
		a.start.client.contact.Opened()
	}
}

// receive passes each message to take, until that or the stream fails. The message of a host
// without a store goes to takeStale instead, and ends the attempt. No two calls overlap in a watch.
func receive[M any](ctx context.Context, a *attempt, stream grpc.ServerStreamingClient[M], take func(*M) error, takeStale func(*M, *host)) error {
	for {
		message, err := stream.Recv()
		if err != nil {
			return err
		}
		a.late.Stop()
		if isStale(stream, message) {
			apply := func() { takeStale(message, a.host) }
			postponed := a.start.postpone(a.host, apply)
			if !postponed && !a.isProbe() {
				apply()
			}
			return errNoStore
		}
		if a.isProbe() {
			a.response = func() { _ = take(message) } // the watch moves to this host, and handles the same error there
			return nil
		}
		a.start.end()
		if err := ctx.Err(); err != nil { // another host may have responded first
			return err
		}
		if err := take(message); err != nil {
			return err
		}
	}
}

// isStale reports whether a message is from the cache of a host without a store.
func isStale(stream grpc.ClientStream, message any) bool {
	marked, ok := message.(interface{ GetStale() bool })
	return cachedOnly(stream) || ok && marked.GetStale()
}
