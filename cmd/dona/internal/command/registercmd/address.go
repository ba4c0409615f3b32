package registercmd

import (
	"context"
	"crypto/sha256"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/register"
	"github.com/dodona-project/dodona/sdk/dona"
)

// dona run picks ports above the range that Linux assigns to outgoing connections.
const (
	firstPort = 61000
	portCount = 4000
)

// reservePort picks a free TCP port that no other dona run picks until the lock is closed. The
// command has to bind the port itself, perhaps much later, so the lock is the next UDP port.
// The same key tries the ports in the same order, so that a restarted instance is where its
// callers expect it, even while no host can tell them.
func reservePort(key string) (port int, lock io.Closer, err error) {
	for _, i := range rand.New(rand.NewChaCha8(sha256.Sum256([]byte(key)))).Perm(portCount / 2) {
		port = firstPort + 2*i
		if lock, err = net.ListenPacket("udp", "127.0.0.1:"+strconv.Itoa(port+1)); err != nil {
			continue
		}
		var listener net.Listener
		if listener, err = net.Listen("tcp", ":"+strconv.Itoa(port)); err == nil {
			_ = listener.Close()
			return port, lock, nil
		}
		_ = lock.Close()
	}
	return 0, nil, cliapp.Failf("REGISTER", "no free port from %d to %d; set --address HOST:PORT (%v)", firstPort, firstPort+portCount-1, err)
}

// lookupTimeout limits how long resolving the hosts' names delays the application.
const lookupTimeout = time.Second

// ownIP returns the address from which this machine reaches the hosts in target, which is
// loopback only if all of them are local. Without a route, it guesses the first network interface.
func ownIP(ctx context.Context, target string) (ip string, guessed bool, err error) {
	hosts, _ := dona.ParseTarget(target) // HostAddress has validated it
	lookup, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	local := 0
	for _, host := range hosts {
		limit := lookup
		if name, _, _ := net.SplitHostPort(host); name == "localhost" || net.ParseIP(name) != nil {
			limit = ctx // no DNS server is involved
		}
		conn, err := new(net.Dialer).DialContext(limit, "udp", host) // sends nothing
		if err != nil {
			continue
		}
		ip := conn.LocalAddr().(*net.UDPAddr).IP
		_ = conn.Close()
		if !ip.IsLoopback() {
			return ip.String(), false, nil
		}
		local++
	}
	if local == len(hosts) {
		return "127.0.0.1", false, nil
	}
	addresses, _ := net.InterfaceAddrs()
	for _, address := range addresses {
		if network, ok := address.(*net.IPNet); ok && network.IP.IsGlobalUnicast() {
			return network.IP.String(), true, nil
		}
	}
	return "", false, cliapp.Configf("cannot find this machine's network address; set --address")
}

// followAddress returns a register.Config.Relocate that replaces an address that was a guess,
// or that the machine no longer has. o must be as the user gave it, apart from the address.
func (o options) followAddress(target string, guessed bool) func(context.Context) (dona.OwnEndpoint, register.Health, bool) {
	current, port, _ := net.SplitHostPort(o.Endpoint.Address)
	return func(ctx context.Context) (_ dona.OwnEndpoint, _ register.Health, moved bool) {
		if !guessed && hasIP(current) {
			return
		}
		ip, unrouted, err := ownIP(ctx, target)
		if err != nil || unrouted {
			return
		}
		next := o
		next.Endpoint.Address = net.JoinHostPort(ip, port)
		if ip != current && (!accepts(ctx, next.Endpoint.Address) || next.complete(o.Endpoint.Service) != nil) {
			return
		}
		moved, current, guessed = ip != current, ip, false
		return next.Endpoint, next.Health, moved
	}
}

func hasIP(ip string) bool {
	if ip == "127.0.0.1" { // saves listing the interfaces every second
		return true
	}
	addresses, err := net.InterfaceAddrs()
	return err != nil || slices.ContainsFunc(addresses, func(address net.Addr) bool {
		network, ok := address.(*net.IPNet)
		return ok && network.IP.String() == ip
	})
}

// accepts reports whether something listens at an address.
func accepts(ctx context.Context, address string) bool {
	conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "tcp", address)
	if err == nil {
		_ = conn.Close()
	}
	return err == nil
}
