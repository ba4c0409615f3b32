// Package appdial connects an mTLS port to its application from the machine's own address. Many
// servers trust a client on loopback, and would extend that trust to every caller of the port.
package appdial

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	connectTimeout = 5 * time.Second

	// keepAlive is short, because only a probe shows that an application has closed both directions.
	keepAlive = 5 * time.Second

	// refreshInterval limits how long a preferred address that has returned stays unused. An address
	// that has gone is noticed by the next connection.
	refreshInterval = 10 * time.Second
)

// A Dialer connects to one application on this machine, and never from 127.0.0.1 or ::1.
type Dialer struct {
	targets []*target
	log     *slog.Logger
}

// A target is one address of the application.
type target struct {
	address   netip.AddrPort
	preferred netip.Addr
	known     atomic.Pointer[sourceList]
	used      atomic.Value // the source address of the latest connection
}

type sourceList struct {
	addresses []netip.Addr
	expires   time.Time
}

// New returns a dialer for an address whose host is localhost or an IP address of this machine.
// It prefers to connect from the host of registered, the endpoint's address. It fails if the machine
// has no address from which it could connect.
func New(address, registered string, log *slog.Logger) (*Dialer, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	hosts := []string{host}
	if host == "localhost" {
		hosts = []string{"127.0.0.1", "::1"} // an application may listen on either
	}
	preferred, _ := netip.ParseAddrPort(registered) // a name gives no preference
	d := &Dialer{log: log}
	for _, host := range hosts {
		to, err := netip.ParseAddrPort(net.JoinHostPort(host, port))
		if err != nil {
			return nil, err
		}
		to = netip.AddrPortFrom(to.Addr().Unmap(), to.Port())
		d.targets = append(d.targets, &target{address: to, preferred: preferred.Addr().Unmap()})
	}
	if _, err := d.targets[0].findSources(); err != nil {
		return nil, err
	}
	return d, nil
}

// Dial returns a *net.TCPConn.
func (d *Dialer) Dial(ctx context.Context) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	var first error
	for _, t := range d.targets {
		conn, source, err := t.dial(ctx)
		if err == nil {
			d.logChange(t, source)
			return conn, nil
		}
		first = cmp.Or(first, err)
	}
	return nil, first
}

// logChange reports each new source address, because the application's rules must allow it.
func (d *Dialer) logChange(t *target, source netip.Addr) {
	switch {
	case t.used.Swap(source) == source:
	case source == withoutOwnAddress:
		d.log.Warn("no IPv4 address of this machine can reach the application, so its connections come from "+
			"loopback; a server that trusts all of 127.0.0.0/8, such as Valkey, treats every caller as local", "address", source.String())
	default:
		d.log.Info("connections to the application come from this machine's address", "address", source.String())
	}
}

func (t *target) dial(ctx context.Context) (_ net.Conn, source netip.Addr, _ error) {
	if known := t.known.Load(); known != nil && time.Now().Before(known.expires) {
		conn, source, err := t.dialFrom(ctx, known.addresses)
		if !isSourceError(err) {
			return conn, source, err
		}
	}
	sources, err := t.findSources()
	if err != nil {
		return nil, source, err
	}
	return t.dialFrom(ctx, sources)
}

// dialFrom uses the first address that works. A listed one may not, such as during IPv6's duplicate
// address detection.
func (t *target) dialFrom(ctx context.Context, sources []netip.Addr) (_ net.Conn, source netip.Addr, err error) {
	dialer := net.Dialer{Control: sharePorts, KeepAlive: keepAlive}
	for _, source = range sources {
		var conn *net.TCPConn
		conn, err = dialer.DialTCP(ctx, "tcp", netip.AddrPortFrom(source, 0), t.address)
		if err == nil {
			return conn, source, nil
		}
		if !isSourceError(err) {
			break
		}
	}
	return nil, source, err
}

// isSourceError reports whether another source address might work. With ip_nonlocal_bind, it is
// the route that fails for an address that the machine has lost.
func isSourceError(err error) bool {
	return errors.Is(err, syscall.EADDRNOTAVAIL) || errors.Is(err, syscall.ENETUNREACH) || errors.Is(err, syscall.EINVAL)
}

func (t *target) findSources() ([]netip.Addr, error) {
	own, err := ownAddresses()
	if err != nil {
		return nil, fmt.Errorf("cannot list this machine's addresses: %w", err)
	}
	sources := sourcesFor(t.address.Addr(), t.preferred, own)
	if len(sources) == 0 {
		return nil, fmt.Errorf("cannot connect to %s as a remote client would, because this machine has no IPv6 address "+
			"except on loopback or link-local; make the application listen on 127.0.0.1", t.address)
	}
	list := &sourceList{sources, time.Now().Add(refreshInterval)}
	if sources[0] == withoutOwnAddress {
		list = nil // some servers trust it, so it must not be used once there is a better one
	}
	t.known.Store(list)
	return sources, nil
}
