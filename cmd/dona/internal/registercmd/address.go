package registercmd

import (
	"context"
	"io"
	"math/rand/v2"
	"net"
	"strconv"
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/sdk/dona"
)

// dona run picks ports above the range that Linux assigns to outgoing connections.
const (
	firstPort = 61000
	portCount = 4000
)

// reservePort picks a free TCP port that no other dona run picks until the lock is closed. The
// command has to bind the port itself, perhaps much later, so the lock is the next UDP port.
func reservePort() (port int, lock io.Closer, err error) {
	for _, i := range rand.Perm(portCount / 2) {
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

// ownIP returns the address from which this machine reaches the hosts, which is loopback only if
// all of them are local. If it finds no route, it uses the first network interface.
func ownIP(ctx context.Context, a *cliapp.App) (string, error) {
	target, err := a.HostAddress()
	if err != nil {
		return "", err
	}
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
			return ip.String(), nil
		}
		local++
	}
	if local == len(hosts) {
		return "127.0.0.1", nil
	}
	addresses, _ := net.InterfaceAddrs()
	for _, address := range addresses {
		if network, ok := address.(*net.IPNet); ok && network.IP.IsGlobalUnicast() {
			return network.IP.String(), nil
		}
	}
	return "", cliapp.Configf("cannot find this machine's network address; set --address")
}
