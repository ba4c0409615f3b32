// Package client implements package dona: it watches services, picks endpoints, reports outcomes
// and registers endpoints. Package dona documents the behavior that users see.
//
// The types Client, Service and Registration of that package are defined as those of this one, so
// an exported or embedded field would become part of the supported API.
package client

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/internal/client/fence"
	"github.com/dodona-project/dodona/internal/client/hosts"
	"github.com/dodona-project/dodona/internal/client/link"
	"github.com/dodona-project/dodona/internal/client/mtls"
	"github.com/dodona-project/dodona/internal/client/report"
	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/spec/name"
)

// Client is a connection to the hosts of one deployment. Create it with [Dial], share it within
// the process, and close it when you are done.
type Client struct {
	opts      *Options
	hosts     []*host
	health    *hosts.Set // of hosts, by their place
	cache     diskCache
	contact   *mtls.Contact
	listener  *protocol.ListenerID
	listening sync.Once // done once listener has an address, or dona proxy will give it one
	reporter  *report.Reporter
	reported  atomic.Int64 // the host that failed the latest report, or hosts.None

	success   atomic.Pointer[hostSuccess] // nil unless a watch may be waiting for it
	responded atomic.Bool                 // a host with a store has responded since Dial

	isWorkload atomic.Pointer[bool] // nil until hasWorkloadIdentity has seen an SVID

	advertisesMTLS atomic.Bool // it has registered an endpoint with mTLS

	stopped atomic.Bool // picks fail, because the client was closed while there were boundaries
	closing []*Service  // the services when Close began

	ctx    context.Context // ends when Close begins
	cancel context.CancelFunc
	work   sync.WaitGroup

	mu            sync.Mutex
	closed        bool
	services      map[string]*Service
	registrations map[*Registration]struct{}
	gate          *mtls.Gate   // nil until the client serves mTLS
	fence         *fence.Fence // nil unless the gate is that of a TCP endpoint
}

// host is one address of a control-plane host.
type host struct {
	place   int // in the client's list
	address string
	conn    *link.Pool
	release func() error
	missed  atomic.Bool // a starting watch has given up on it

	mu       sync.Mutex
	trusted  context.Context // see stay; nil = made when it is asked for
	doubted  context.CancelFunc
	nextDial time.Time // when a waiting watch may dial; a call postpones it
}

// Dial implements dona.Dial, which documents it.
func Dial(ctx context.Context, target string, o *Options) (*Client, error) {
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("dial %s: %w", target, err)
	}
	if err := o.normalize(); err != nil {
		return nil, fmt.Errorf("dial %s: %w", target, err)
	}
	addresses, err := hosts.Parse(target)
	if err != nil {
		return nil, fmt.Errorf("dial: target %w", err)
	}
	c := &Client{opts: o, health: hosts.New(len(addresses), o.Random),
		services: map[string]*Service{}, registrations: map[*Registration]struct{}{}}
	if c.listener = protocol.ListenerIDFrom(ctx); c.listener != nil {
		c.listening.Do(func() {})
	} else {
		c.listener = new(protocol.ListenerID)
	}
	if o.Identity != nil {
		o.Credentials = newRolloutCredentials(c)
	}
	for _, a := range addresses {
		h, err := connect(a, o)
		if err != nil {
			_ = c.releaseHosts()
			return nil, fmt.Errorf("dial %s: %w", a, err)
		}
		h.place = len(c.hosts)
		c.hosts = append(c.hosts, h)
	}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	if c.cache = newDiskCache(o, addresses); c.cache.isDefault() {
		c.work.Go(func() { c.cache.followRotation(c.ctx) })
	}
	keeper := newContactKeeper(o, c.cache, len(addresses))
	c.contact = keeper.contact
	if o.Identity != nil {
		c.work.Go(func() { keeper.run(c.ctx) })
	}
	machine := machineName()
	c.reporter = report.New(report.Config{
		Send:        c.sendReport,
		Caller:      o.CallerService,
		Interval:    o.Interval,
		AcceptDelay: !o.FixedInterval,
		Random:      o.Random,
		Log:         o.Log,
		Machine:     machine,
		Pod:         podName(os.Getenv, os.ReadFile, machine),
		Listener:    c.listener,
		Unsent:      c.cache.unsent(o),
		Connected:   c.connected,
		Unfinished:  c.unfinished,
	})
	return c, nil
}

// Service implements dona.Client.Service, which documents it.
func (c *Client) Service(serviceName string) *Service {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.services[serviceName]
	if s != nil {
		return s
	}
	s = &Service{client: c, name: serviceName, ready: make(chan struct{}), save: make(chan struct{}, 1)}
	s.changed.Store(&watchStatus{})
	s.withoutMTLS, s.forgoMTLS = context.WithCancel(context.Background())
	s.calls.Service, s.calls.Grace, s.calls.Publish = serviceName, c.opts.StreamGrace, c.reporter.Open
	s.calls.Unroutable = c.reporter.Unroutable
	s.silence = silentFailures{service: s, attempts: map[silence]silentAttempts{}}
	c.services[serviceName] = s
	switch err := name.Service(serviceName); {
	case err != nil:
		s.refused = err
	case c.closed:
		s.refused = ErrClosed
	default:
		c.reporter.Begin()
		c.work.Go(func() { s.watch(c.ctx) })
	}
	return s
}

// Stats has the same fields as dona.Stats, which documents them.
type Stats struct {
	Reported        uint64
	Dropped         uint64
	AttributeErrors uint64
}

// Stats returns the current counters.
func (c *Client) Stats() Stats {
	r := c.reporter.Stats()
	out := Stats{Reported: r.Reported, Dropped: r.Dropped}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.services {
		out.AttributeErrors += s.attributeErrors.Load()
	}
	return out
}

// closeTimeout bounds what Close waits for, deregistration and the last report side
// by side. What is left of two seconds is for ending streams and connections.
const closeTimeout = 1750 * time.Millisecond

// Close implements dona.Client.Close, which documents it.
func (c *Client) Close() error {
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return nil
	}
	c.closed = true
	c.closing = slices.Collect(maps.Values(c.services))
	var open []*Registration
	for r := range c.registrations {
		open = append(open, r)
	}
	c.mu.Unlock()

	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	var first error
	keep := func(err error) {
		if first == nil {
			first = err
		}
	}
	var closing sync.WaitGroup
	var mu sync.Mutex
	for _, r := range open {
		closing.Go(func() {
			if err := r.Close(ctx); err != nil {
				mu.Lock()
				defer mu.Unlock()
				keep(err)
			}
		})
	}
	if c.reporter.HasBoundaries() {
		c.stopCalls()
	}
	reported := c.reporter.Close(ctx)
	closing.Wait()
	keep(reported)
	c.cancel()
	c.work.Wait()
	keep(c.releaseHosts())
	return first
}

func (c *Client) releaseHosts() (first error) {
	for _, h := range c.hosts {
		if err := h.release(); err != nil && first == nil {
			first = err
		}
	}
	return first
}

// Reporter returns the queue of what the client reports to the hosts.
func (c *Client) Reporter() *report.Reporter { return c.reporter }

// Go runs f in a goroutine, with a context that Close cancels before it waits for f.
// It returns [ErrClosed] if the client is closed.
func (c *Client) Go(f func(context.Context)) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return ErrClosed
	}
	c.work.Go(func() { f(c.ctx) })
	return nil
}
