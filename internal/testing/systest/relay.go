package systest

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// Impairment is what a relay does to the data in one direction.
type Impairment struct {
	Drop   bool // hold data until the impairment ends, as TCP retransmission does
	Reset  bool // reset each connection that carries data
	Delay  time.Duration
	Jitter func() time.Duration // further delay of each segment; called concurrently
	Rate   int                  // bytes per second and connection; 0 is unlimited
}

// Relay is a TCP link that can be impaired in each direction. It always accepts
// connections, and resets those that its target refuses.
type Relay struct {
	Address string

	target string

	mu       sync.Mutex
	current  [2]Impairment   // requests, responses
	changed  chan struct{}   // closed when current changes
	epoch    context.Context // of the open connections
	endEpoch context.CancelFunc
	source   net.Addr // of connections to the target; nil = any
}

// Relay starts a relay to target, which runs until the test ends.
func (s *System) Relay(target string) *Relay {
	s.t.Helper()
	return s.RelayOn("127.0.0.1", target)
}

// RelayOn is Relay on another loopback address. It requires Linux.
func (s *System) RelayOn(ip, target string) *Relay {
	s.t.Helper()
	listener, err := net.Listen("tcp", net.JoinHostPort(ip, "0"))
	Must(s.t, err)
	r := &Relay{Address: listener.Addr().String(), target: target, changed: make(chan struct{})}
	r.epoch, r.endEpoch = context.WithCancel(context.Background())
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	all.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			all.Go(func() { r.serve(ctx, client.(*net.TCPConn)) })
		}
	})
	s.t.Cleanup(func() {
		cancel()
		_ = listener.Close()
		all.Wait()
	})
	return r
}

// Impair replaces the impairments of both directions. Zero values repair the link.
func (r *Relay) Impair(requests, responses Impairment) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.current = [2]Impairment{requests, responses}
	close(r.changed)
	r.changed = make(chan struct{})
}

// DialFrom makes the target see new connections come from another loopback address. It requires Linux.
func (r *Relay) DialFrom(ip netip.Addr) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.source = net.TCPAddrFromAddrPort(netip.AddrPortFrom(ip, 0))
}

// Disconnect resets the open connections, idle ones too.
func (r *Relay) Disconnect() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.endEpoch()
	r.epoch, r.endEpoch = context.WithCancel(context.Background())
}

func (r *Relay) serve(ctx context.Context, client *net.TCPConn) {
	ctx, abort := context.WithCancel(ctx)
	defer abort()
	r.mu.Lock()
	forget := context.AfterFunc(r.epoch, abort)
	dialer := net.Dialer{LocalAddr: r.source}
	r.mu.Unlock()
	defer forget()
	conn, err := dialer.DialContext(ctx, "tcp", r.target)
	if err != nil {
		r.await(ctx, 1, segment{sent: time.Now()}) // the refusal is a response
		reset(client)
		return
	}
	server := conn.(*net.TCPConn)
	keep := context.AfterFunc(ctx, func() {
		reset(client)
		reset(server)
	})
	var both sync.WaitGroup
	both.Go(func() { r.forward(ctx, abort, 0, client, server) })
	both.Go(func() { r.forward(ctx, abort, 1, server, client) })
	both.Wait()
	if ctx.Err() == nil && keep() {
		_ = client.Close()
		_ = server.Close()
	}
}

// segment is the result of one read.
type segment struct {
	data []byte
	err  error
	sent time.Time
}

// forward copies one direction. Closing a connection is impaired like its data.
func (r *Relay) forward(ctx context.Context, abort func(), direction int, from, to *net.TCPConn) {
	inFlight := make(chan segment, 64)
	go func() {
		defer close(inFlight)
		for buffer := make([]byte, 8<<10); ; {
			n, err := from.Read(buffer)
			select {
			case inFlight <- segment{slices.Clone(buffer[:n]), err, time.Now()}:
			case <-ctx.Done():
				return
			}
			if err != nil {
				return
			}
		}
	}()
	for s := range inFlight {
		if !r.await(ctx, direction, s) {
			abort()
			return
		}
		switch {
		case s.err == nil:
			_, _ = to.Write(s.data) // the other direction reports a broken connection
		case errors.Is(s.err, io.EOF):
			_ = to.CloseWrite()
		default:
			abort()
		}
	}
}

// await waits until a segment may be delivered. It returns false for a reset.
func (r *Relay) await(ctx context.Context, direction int, s segment) bool {
	dequeued := time.Now()
	for ctx.Err() == nil {
		r.mu.Lock()
		impairment, changed := r.current[direction], r.changed
		r.mu.Unlock()
		left := time.Until(s.sent.Add(impairment.Delay))
		if impairment.Jitter != nil {
			left += impairment.Jitter()
		}
		if impairment.Rate > 0 {
			left = max(left, time.Duration(len(s.data))*time.Second/time.Duration(impairment.Rate)-time.Since(dequeued))
		}
		var due <-chan time.Time
		switch {
		case impairment.Reset:
			return false
		case impairment.Drop:
		case left <= 0:
			return true
		default:
			due = time.After(left)
		}
		select {
		case <-due:
			return true
		case <-changed:
		case <-ctx.Done():
		}
	}
	return false
}

func reset(conn *net.TCPConn) {
	_ = conn.SetLinger(0)
	_ = conn.Close()
}
