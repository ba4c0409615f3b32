package registercmd

import (
	"cmp"
	"context"
	"crypto/sha256"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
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

// placement is where an instance of dona run listens.
type placement struct {
	appPort          string
	pickedAppPort    int  // 0 if the user has chosen it
	derived, guessed bool // of the registered IP address, as by ownIP
	locks            []io.Closer
}

// chooseAddresses completes --address and --app-address. Release the result when the command has exited.
func (o *options) chooseAddresses(ctx context.Context, target, identityDir string) (p placement, err error) {
	e := &o.Endpoint
	host, port, err := net.SplitHostPort(e.Address)
	if err != nil {
		host = strings.Trim(e.Address, "[]")
	}
	if host == "" {
		p.derived = true
		if host, p.guessed, err = ownIP(ctx, target); err != nil {
			return p, err
		}
		if e.TCP {
			host = rememberIP(identityDir, host, p.guessed)
		}
	}
	key := target + " " + e.Service + " " + e.Variant
	switch {
	case port != "":
	case e.TCP:
		port, err = p.reserveOnly(key + e.ID)
	default:
		port, err = p.reserve(key, portCount/2)
	}
	if port == "" {
		return p, err
	}
	e.Address, p.appPort = net.JoinHostPort(host, port), port
	if o.AppAddress != "" {
		_, p.appPort, _ = net.SplitHostPort(o.AppAddress) // complete reports an error
		p.pickedAppPort = 0
	} else if o.sidecar.mtls {
		if p.appPort, err = p.reserve(key+" application", portCount/2); err != nil {
			p.release()
			return p, err
		}
		o.AppAddress = net.JoinHostPort("127.0.0.1", p.appPort)
	}
	return p, nil
}

func (p *placement) reserve(key string, attempts int) (port string, err error) {
	picked, lock, err := reservePort(key, attempts)
	if err != nil {
		return "", err
	}
	p.locks, p.pickedAppPort = append(p.locks, lock), picked
	return strconv.Itoa(picked), nil
}

// reserveOnly takes the key's first port or none. The address identifies a database, so two of them
// must not exchange their ports when they restart in another order.
func (p *placement) reserveOnly(key string) (port string, err error) {
	if port, err = p.reserve(key, 1); err != nil {
		return "", cliapp.Failf("REGISTER", "the usual port of this TCP service and variant is in use, probably by another instance; "+
			"give this one its own --id, --variant or --address :PORT, and keep that across restarts")
	}
	return port, nil
}

func (p *placement) release() {
	for _, lock := range p.locks {
		_ = lock.Close()
	}
}

// reservePort picks a free TCP port that no other dona run picks until the lock is closed. The
// command has to bind the port itself, perhaps much later, so the lock is the next UDP port.
// The same key tries the ports in the same order, so that a restarted instance is where its
// callers expect it, even while no host can tell them.
func reservePort(key string, attempts int) (port int, lock io.Closer, err error) {
	for _, i := range rand.New(rand.NewChaCha8(sha256.Sum256([]byte(key)))).Perm(portCount / 2)[:attempts] {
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
		listens := func() bool { return accepts(ctx, cmp.Or(next.AppAddress, next.Endpoint.Address)) }
		if ip != current && (!listens() || next.complete(o.Endpoint.Service) != nil) {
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
