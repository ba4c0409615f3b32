package forward

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"time"

	"github.com/dodona-project/dodona/internal/socket"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker"
	"github.com/dodona-project/dodona/sdk/worker/target"
	"github.com/dodona-project/dodona/sdk/worker/upstream"
)

// way is an open connection on which the request goes to its target.
type way struct {
	conn    *stream
	routing string
	binding *binding // that counts this attempt as a use
	lease   Lease    // nil = without a proxy
	at      place    // where the connection is kept afterwards
	to      target.Target
	began   time.Time

	absolute  bool
	reused    bool
	failed    controlplanev1.ErrorClass // of a tunnel without a valid reply
	hurried   bool                      // the proxy is distrusted, and another takes over after client.patience
	proved    bool                      // the target's data came back
	handshake time.Duration             // of a tunnel
}

// connected records the duration of a tunnel's handshake.
func (w *way) connected() {
	w.handshake = time.Since(w.began)
	w.lease.Observe(w.handshake, true)
}

// done releases the proxy, and has those who wait for one look again.
func (c *client) done(w *way) {
	c.use(nil)
	if w.lease != nil {
		c.removeLeased(w.lease.ProxyID())
		w.lease.Release()
		w.lease = nil
		c.s.wake()
	}
}

// route finds the request's routing.
func (c *client) route(q *worker.Request) (*worker.Routing, *refusal) {
	routing, ready := c.s.Routes.Route(q)
	switch {
	case !ready:
		return nil, noView()
	case routing == nil:
		return nil, &refusal{status: 421, token: "destination_not_found", why: "no routing matches this client, method and target"}
	}
	c.routingName = routing.Name
	return routing, c.checkLabels(routing)
}

// rule finds the request's routing and checks the target against its policy. If the gateway
// resolves names, it also returns the addresses that passed.
func (c *client) rule(q *worker.Request) (*worker.Routing, []netip.AddrPort, *refusal) {
	routing, no := c.route(q)
	if no != nil {
		return nil, nil, no
	}
	policy := routing.Policy
	if routing.Resolve != controlplanev1.Resolve_RESOLVE_PINNED {
		if err := policy.Check(q.Target); err != nil {
			return nil, nil, c.forbidden(q.Target, err)
		}
		return routing, nil, nil
	}
	ctx, cancel := context.WithTimeout(c.ctx, c.s.Limits.Resolve)
	defer cancel()
	addresses, err := policy.Resolve(ctx, q.Target, c.s.Direct.Resolver)
	if err != nil {
		return nil, nil, c.forbidden(q.Target, err)
	}
	return routing, addresses, nil
}

// forbidden is the answer to a target that is refused, or that has no address.
func (c *client) forbidden(to target.Target, err error) *refusal {
	var refused *target.Refusal
	if errors.As(err, &refused) {
		return denied(to, refused)
	}
	r := notConnected(err)
	if isTimeout(err) {
		r.status, r.token = 504, "dns_timeout"
	}
	return r
}

// lead finds a way for the request, or says what the client is answered.
func (c *client) lead() (w *way, no *refusal) {
	c.query = worker.Request{Target: c.q.Target, Method: c.q.Method, Client: c.name, ClientIP: c.ip, Sticky: c.session, Header: c.header, Labels: c.labels}
	c.identify()
	if c.routing, c.addresses, no = c.rule(&c.query); no != nil {
		return nil, no
	}
	lease, no := c.acquire()
	switch {
	case lease != nil:
		if w = c.connect(lease); w == nil { // failing proxies are no reason to go direct
			no = c.last
		}
	case no == nil:
		w, no = c.fallBack(&c.query, c.routing)
	}
	if no != nil && no.full {
		c.s.capacityLogged.Do(func() {
			c.s.Log.Warn("request rejected because all proxies are at capacity; "+capacityAdvice, "routing", c.routing.Name)
		})
	}
	if no != nil {
		c.settle(nil)
	}
	return w, no
}

// fallBack goes without a proxy where the routing still says so. That there was none may
// be because the snapshot has ended since the routing was found.
func (c *client) fallBack(q *worker.Request, routing *worker.Routing) (*way, *refusal) {
	now, ready := c.s.Routes.Route(q)
	switch {
	case !ready:
		return nil, noView()
	case now == nil || now.Name != routing.Name || now.OnUnavailable != controlplanev1.OnUnavailable_ON_UNAVAILABLE_DIRECT:
		return nil, unavailable("the routing changed during proxy selection")
	}
	return c.direct(q, now)
}

// direct connects to the target itself, at an address that the policy allowed.
func (c *client) direct(q *worker.Request, routing *worker.Routing) (*way, *refusal) {
	limit := c.s.Dialer.DialTimeout
	if limit <= 0 {
		limit = upstream.DefaultDialTimeout
	}
	ctx, cancel := context.WithTimeout(c.ctx, limit)
	defer cancel()
	stop := c.attend()
	conn, err := c.s.Direct.Dial(ctx, routing.Policy, q.Target)
	stop()
	if err != nil {
		var refused *target.Refusal
		if errors.As(err, &refused) {
			return nil, denied(q.Target, refused)
		}
		return nil, notConnected(err)
	}
	c.s.Stats.Direct.Add(1)
	conn = socket.Adopt(conn)
	w := &way{routing: routing.Name, to: q.Target, conn: newStream(conn, c.s.Limits.Idle), began: time.Now()}
	c.use(conn)
	return w, nil
}

// open opens a connection through the way's proxy, or takes an idle one.
func (c *client) open(w *way, reuse bool) error {
	p := w.lease.Via()
	if p.SOCKS4() {
		if err := c.resolveForSOCKS4(w, p); err != nil {
			return err
		}
	}
	// A name that was resolved here goes on as an address. In absolute form the target's
	// server would then not learn its own name.
	// An upgrade needs a tunnel too: most proxies drop it, and one that only relays the 101
	// would leave the client talking to the proxy, outside the target policy.
	w.absolute = !c.q.Connect && !c.q.WebSocket && p.Absolute() && len(c.addresses) == 0
	w.at = place{proxyID: w.lease.ProxyID(), version: w.lease.CredentialVersion()}
	if !w.absolute {
		w.at.to = w.to
	}
	if !c.q.Connect && reuse && w.lease.Reusable() {
		if w.conn = c.s.idle.take(w.at, c.replayable, w.began); w.conn != nil {
			c.s.Stats.Reused.Add(1)
			w.reused = true
			c.use(w.conn.Conn)
			w.lease.Activate()
			return nil
		}
	}
	var conn net.Conn
	var err error
	ctx := c.ctx
	if w.hurried {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.patience())
		defer cancel()
	}
	stop := c.attend()
	if w.absolute {
		conn, err = c.s.Dialer.Connect(ctx, p)
	} else {
		conn, err = c.s.Dialer.Tunnel(ctx, p, w.to)
	}
	stop()
	if err != nil {
		return err
	}
	if !w.reused { // begun already
		w.lease.Activate()
	}
	w.conn, w.reused = newStream(conn, c.s.Limits.Idle), false
	c.use(conn)
	return nil
}
