package donatest

import (
	"net"
	"sync/atomic"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// LossyListener can lose its connections, as a server does while its packets are dropped.
type LossyListener struct {
	net.Listener
	Accepted atomic.Int64
	Down     atomic.Bool // new connections are closed

	lost, dropped atomic.Int64 // the connections up to this number
}

// Lose makes each open connection send nothing more, and respond to its next data with a reset.
func (l *LossyListener) Lose() { l.lost.Store(l.Accepted.Load()) }

// Drop makes each open connection send nothing more.
func (l *LossyListener) Drop() { l.dropped.Store(l.Accepted.Load()) }

// Accept implements net.Listener.
func (l *LossyListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	if l.Down.Load() {
		_ = conn.Close()
		return l.Accept()
	}
	return &lossyConn{Conn: conn, listener: l, number: l.Accepted.Add(1)}, nil
}

type lossyConn struct {
	net.Conn
	listener *LossyListener
	number   int64
}

func (c *lossyConn) isLost() bool { return c.number <= c.listener.lost.Load() }

func (c *lossyConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n == 0 || !c.isLost() {
		return n, err
	}
	if tcp, ok := c.Conn.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0)
	}
	_ = c.Close()
	return 0, net.ErrClosed
}

func (c *lossyConn) Write(p []byte) (int, error) {
	if c.isLost() || c.number <= c.listener.dropped.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

// Outages returns, by name, the snapshots that a caller gets while the only endpoint of a
// service leaves and returns.
func Outages(e *donav1.Endpoint) map[string][]*donav1.ConfigSnapshot {
	type endpoints = []*donav1.Endpoint
	as := func(id string, weight uint32) *donav1.Endpoint {
		return &donav1.Endpoint{Id: id, Address: e.Address, Variant: e.Variant, Region: e.Region, LbWeight: weight}
	}
	lastResort := func(cause donav1.LastResortEndpoint_Cause) *donav1.LastResort {
		return &donav1.LastResort{Endpoints: []*donav1.LastResortEndpoint{{Endpoint: e, Cause: cause}}}
	}
	silent, unhealthy := lastResort(donav1.LastResortEndpoint_CAUSE_SILENT), lastResort(donav1.LastResortEndpoint_CAUSE_UNHEALTHY)
	return map[string][]*donav1.ConfigSnapshot{
		"silent":                        {{LastResort: silent}, {Endpoints: endpoints{e}}},
		"silent without last resort":    {{}, {Endpoints: endpoints{e}}},
		"silent, then unhealthy":        {{LastResort: silent}, {Endpoints: endpoints{e}, LastResort: unhealthy}},
		"unhealthy":                     {{Endpoints: endpoints{e}, LastResort: unhealthy}, {Endpoints: endpoints{e}}},
		"unhealthy without last resort": {{Endpoints: endpoints{as(e.Id, 0)}}, {Endpoints: endpoints{e}}},
		"replaced":                      {{Endpoints: endpoints{as("successor", 1)}}},
		"replaced before lease expiry":  {{Endpoints: endpoints{e, as("successor", 1)}}},
	}
}
