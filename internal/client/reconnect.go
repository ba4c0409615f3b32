package client

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/client/link"
	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/protocol"
)

// While a watch waits and no host is connected, the client dials each host this long after its
// previous dial, plus up to as much again.
const redialInterval = 2500 * time.Millisecond

func redialDelay() time.Duration { return backoff.Jitter(redialInterval, 2*redialInterval) }

// shortWait is a delay that is not worth shortening, such as that of an ordinary failover.
const shortWait = 500 * time.Millisecond

// hostSuccess announces the next successful call to any host.
type hostSuccess struct {
	done chan struct{}
	host *host // set before done is closed
}

func (c *Client) nextSuccess() *hostSuccess {
	c.success.CompareAndSwap(nil, &hostSuccess{done: make(chan struct{})})
	if next := c.success.Load(); next != nil {
		return next
	}
	return c.nextSuccess() // a call has just succeeded
}

func (c *Client) announceSuccess(h *host) {
	if waiting := c.success.Swap(nil); waiting != nil {
		waiting.host = h
		close(waiting.done)
	}
}

// A reconnector paces the attempts of one watch. It follows a backoff, but retries early when
// a host becomes available again. It is not safe for concurrent use.
type reconnector struct {
	client *Client
	retry  backoff.Backoff
	// early delays the retry after a host has returned. It spreads the clients of that host,
	// and it grows if the host accepts connections and reports but keeps failing the watch.
	early backoff.Backoff

	// Both are from before the attempt, so that a host that returns during it is not missed.
	success      *hostSuccess
	disconnected []*host

	worked bool // the attempt has delivered a message
}

func (c *Client) newReconnector() *reconnector {
	r := &reconnector{client: c}
	r.retry.Random, r.early.Random = c.opts.Random, c.opts.Random
	r.beginAttempt()
	return r
}

func (r *reconnector) beginAttempt() {
	r.worked, r.success, r.disconnected = false, r.client.nextSuccess(), nil
	for _, h := range r.client.hosts {
		if h.conn.GetState() != connectivity.Ready {
			r.disconnected = append(r.disconnected, h)
		}
	}
}

// applied resets the delays once the watch has delivered a message.
func (r *reconnector) applied() {
	r.retry.Applied()
	r.early = backoff.Backoff{Random: r.client.opts.Random}
	r.worked = true
}

// wait sleeps for at most delay after an attempt on failed has ended with err, and returns the
// host for the next attempt. It returns nil when ctx is done.
func (r *reconnector) wait(ctx context.Context, failed *host, err error, delay time.Duration) *host {
	if r.worked {
		r.beginAttempt() // what happened while the watch was open is no news
		for _, h := range r.client.hosts {
			h.postponeDial() // or all clients of a host that stops would dial at the same moment
		}
	}
	defer r.beginAttempt()
	waiting, cancel := context.WithTimeout(ctx, delay)
	defer cancel()
	var back *host
	switch { // a host that denied only this request gets the full backoff
	case delay <= shortWait:
	case hostFailure(err):
		back = r.awaitHost(waiting)
	case status.Code(err) == codes.Unauthenticated: // any successful call shows that the client has a new identity
		back = r.awaitSuccess(waiting)
	}
	if back == nil {
		<-waiting.Done()
	} else {
		_ = backoff.Sleep(waiting, r.early.Next(false)) // the end of delay also ends this wait
	}
	reached := !errors.Is(err, link.ErrAway)
	switch {
	case ctx.Err() != nil:
		return nil
	case back == nil:
		return r.client.next(failed.place)
	case back == failed && reached && r.client.another(failed):
		return r.client.next(failed.place) // it may serve reports but no watches
	}
	return back
}

func (r *reconnector) otherConnected(than *host) bool {
	for _, h := range r.client.hosts {
		if h != than && h.conn.GetState() == connectivity.Ready {
			return true
		}
	}
	return false
}

// awaitSuccess returns the first host that serves a call, or nil when ctx is done.
func (r *reconnector) awaitSuccess(ctx context.Context) *host {
	select {
	case <-r.success.done:
		return r.success.host
	case <-ctx.Done():
		return nil
	}
}

// awaitHost returns the first host that serves a call or reconnects, or nil when ctx is done.
func (r *reconnector) awaitHost(ctx context.Context) *host {
	var watchers sync.WaitGroup
	defer watchers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	connected := make(chan *host, len(r.client.hosts))
	for _, h := range r.client.hosts {
		if h.conn.GetState() == connectivity.Ready && !slices.Contains(r.disconnected, h) {
			continue
		}
		watchers.Go(func() {
			if r.awaitConnection(ctx, h) {
				connected <- h
			}
		})
	}
	select {
	case h := <-connected:
		return h
	case <-r.success.done:
		return r.success.host
	case <-ctx.Done():
		return nil
	}
}

// awaitConnection reports whether the connection became ready before ctx was done. While no
// host is connected it keeps dialing, because an idle client makes no other calls.
func (r *reconnector) awaitConnection(ctx context.Context, h *host) bool {
	for ctx.Err() == nil {
		state := h.conn.GetState()
		if state == connectivity.Ready {
			return true
		}
		delay := redialDelay()
		if !r.otherConnected(h) {
			delay = h.redial()
		}
		interval, cancel := context.WithTimeout(ctx, delay)
		h.conn.WaitForStateChange(interval, state)
		cancel()
	}
	return false
}

// redial starts a connection attempt if one is due, and returns the time until the next. The host
// keeps that time, so that a watch's new wait does not postpone it.
func (h *host) redial() time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !time.Now().Before(h.nextDial) {
		h.nextDial = time.Now().Add(redialDelay())
		h.conn.Connect()
		h.conn.ResetConnectBackoff()
	}
	return time.Until(h.nextDial)
}

func (h *host) postponeDial() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.nextDial = time.Now().Add(redialDelay())
}

// outlivedCertificate reports whether a host has ended a stream because the certificate of its connection
// has expired. That is routine: the next connection has the renewed one, and a failed renewal is logged separately.
func outlivedCertificate(err error) bool { return protocol.ReasonOf(err) == protocol.StaleCertificate }
