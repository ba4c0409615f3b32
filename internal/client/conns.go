package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/client/hosts"
	"github.com/dodona-project/dodona/internal/client/link"
	"github.com/dodona-project/dodona/internal/protocol"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// shared holds the plaintext connections of this process by address: streams on
// one connection cost a host a fraction of what connections cost.
var shared = struct {
	sync.Mutex
	byAddress map[string]*sharedConn
}{byAddress: map[string]*sharedConn{}}

type sharedConn struct {
	conn  *link.Pool
	users int
}

// connect returns the connection to one host. It is made when it is first used.
func connect(address string, o *Options) (*host, error) {
	if o.Private {
		conn, err := newConn(address, o)
		if err != nil {
			return nil, err
		}
		return &host{address: address, conn: conn, release: conn.Close}, nil
	}
	shared.Lock()
	defer shared.Unlock()
	s := shared.byAddress[address]
	if s == nil {
		conn, err := newConn(address, o)
		if err != nil {
			return nil, err
		}
		s = &sharedConn{conn: conn}
		shared.byAddress[address] = s
	}
	s.users++
	return &host{address: address, conn: s.conn, release: func() error {
		shared.Lock()
		defer shared.Unlock()
		if s.users--; s.users > 0 {
			return nil
		}
		delete(shared.byAddress, address)
		return s.conn.Close()
	}}, nil
}

func newConn(address string, o *Options) (*link.Pool, error) {
	// A host places a caller without a region by its address, which must not be a forward proxy's.
	return link.NewPool(address, link.Options{Credentials: o.Credentials, Dialer: o.Dialer, Direct: o.CallerRegion == ""})
}

// api returns a host's control plane once it is connected, with less patience when there
// is another one to ask.
func (c *Client) api(ctx context.Context, h *host) (donav1.ControlPlaneClient, error) {
	h.postponeDial()
	switch err := link.Ready(ctx, h.conn.ClientConn, c.another(h)); {
	case errors.Is(err, link.ErrClosed):
		return nil, ErrClosed
	case err != nil:
		return nil, err
	}
	return donav1.NewControlPlaneClient(h.conn), nil
}

// connected reports whether there is a connection to any host.
func (c *Client) connected() bool {
	return slices.ContainsFunc(c.hosts, func(h *host) bool { return h.conn.GetState() == connectivity.Ready })
}

// next returns the host to ask now. avoid is the place of the one that just failed
// the caller, or hosts.None.
func (c *Client) next(avoid int) *host { return c.hosts[c.health.Next(avoid, time.Now())] }

// another reports whether there is a host besides h that nothing speaks against.
func (c *Client) another(h *host) bool { return c.health.Another(h.place, time.Now()) == 0 }

// note remembers what an attempt says of its host. An error that is about the
// request, or about one stream, says nothing.
func (c *Client) note(h *host, err error) {
	switch {
	case err == nil:
		c.health.Worked(h.place)
		c.responded.Store(true)
		c.announceSuccess(h)
	case hostFailure(err):
		c.health.Failed(h.place, time.Now())
	}
}

// hostFailure reports whether an error means that the host is unreachable or cannot serve.
func hostFailure(err error) bool {
	for _, failure := range []error{link.ErrAway, errSilent, errBehind, errNoStore} {
		if errors.Is(err, failure) {
			return true
		}
	}
	return status.Code(err) == codes.Unavailable || status.Code(err) == codes.DeadlineExceeded
}

var errNoStore = errors.New("the host cannot reach its store, so its configuration may be outdated")

// cachedOnly reports whether a watch is served from the cache of a host without a store.
// Call it after the first message.
func cachedOnly(stream grpc.ClientStream) bool {
	header, _ := stream.Header()
	return len(header["dona-stale"]) > 0
}

// storeProblem reports whether a host is running but has no current configuration to send.
func storeProblem(err error) bool {
	return errors.Is(err, errNoStore) || protocol.ErrorInfo(err).GetReason() == "store"
}

// stay calls leave when the host gives no answer to a call, from a goroutine of its
// own, unless stop was called before. A host that stands still keeps its streams, and
// pings find that only after 40 s.
func (h *host) stay(leave func()) (stop func() bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.trusted == nil {
		h.trusted, h.doubted = context.WithCancel(context.Background())
	}
	return context.AfterFunc(h.trusted, leave)
}

// doubt has all who stay with the host told.
func (h *host) doubt() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.trusted != nil {
		h.doubted()
		h.trusted, h.doubted = nil, nil
	}
}

// stay has a stream to h end with errSilent when h has let a call wait for too long
// and there is another host.
func (c *Client) stay(h *host, cancel context.CancelCauseFunc) (stop func() bool) {
	return h.stay(func() {
		if c.another(h) {
			cancel(errSilent)
		}
	})
}

// sendReport delivers one batch, each try after the first to another host: what
// hosts know of a reporter they share, so a batch counts once wherever it arrives.
func (c *Client) sendReport(ctx context.Context, try int, batch *donav1.StatsBatch) (*donav1.ReportAck, error) {
	if try == 0 {
		c.reported.Store(hosts.None)
	}
	batch.CallerRegion = &c.opts.CallerRegion
	if !batch.GetAccount().GetRelayed() {
		batch.CallerZone = c.opts.CallerZone
	}
	h := c.next(int(c.reported.Load()))
	c.reported.Store(int64(h.place))
	api, err := c.api(ctx, h)
	if err != nil {
		c.note(h, err)
		return nil, fmt.Errorf("host %s: %w", h.address, err)
	}
	batch.SentUnixMs = time.Now().UnixMilli() // after the wait for the connection
	ack, err := api.ReportStats(ctx, batch)
	c.note(h, err)
	if status.Code(err) == codes.DeadlineExceeded {
		h.doubt()
	}
	return ack, err
}
