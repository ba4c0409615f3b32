package sidecar

import (
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/localport"
	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

const (
	tcpPrefix = "tcp:"
	loopback  = "127.0.0.1"
)

// A Call is a service that the application calls, and the local address at which it does.
type Call struct {
	Service string
	TCP     bool
	Address string // HOST:PORT, or the path of a Unix socket; empty = a free port on loopback
}

// ParseCall parses [tcp:]SERVICE[=[HOST:]PORT|=PATH].
func ParseCall(text string) (c Call, err error) {
	text, c.TCP = strings.CutPrefix(text, tcpPrefix)
	service, address, hasAddress := strings.Cut(text, "=")
	if err := limits.Service(service); err != nil {
		return c, err
	}
	c.Service, c.Address = service, address
	if !hasAddress || c.isUnix() {
		return c, nil
	}
	if !strings.Contains(address, ":") {
		address = ":" + address
	}
	host, port, _ := net.SplitHostPort(address) // the port is empty after an error
	if number, err := strconv.ParseUint(port, 10, 16); err != nil || number == 0 {
		return c, fmt.Errorf("%s must be followed by =PORT, =HOST:PORT or =PATH with a slash, got %s", service, limits.Quote(c.Address))
	}
	if host == "" || host == "localhost" {
		host = loopback
	}
	if ip, err := netip.ParseAddr(host); err != nil || !ip.IsLoopback() {
		return c, fmt.Errorf("%s must listen on loopback, because the port lends out this service's identity; got %s", service, limits.Quote(host))
	}
	c.Address = net.JoinHostPort(host, port)
	return c, nil
}

func (c Call) isUnix() bool { return strings.Contains(c.Address, "/") }

func (c Call) listen() (l net.Listener, err error) {
	switch {
	case c.Address == "":
		return localport.Listen(loopback + ":0")
	case c.isUnix():
		removeStaleSocket(c.Address)
		return net.Listen("unix", c.Address)
	}
	if l, err = localport.Listen(c.Address); err != nil {
		return nil, fmt.Errorf("%w; another instance may have this address, or a server may listen on its port on all addresses", err)
	}
	return l, nil
}

// removeStaleSocket removes a socket that a killed process has left.
func removeStaleSocket(path string) {
	info, err := os.Lstat(path)
	if err != nil || info.Mode().Type() != fs.ModeSocket {
		return
	}
	conn, err := net.Dial("unix", path)
	if err == nil {
		_ = conn.Close()
	} else if inflight.Refused(err) {
		_ = os.Remove(path) // otherwise listening fails
	}
}

// variables tell the application where it can call the service.
func (c Call) variables(address net.Addr) []string {
	prefix := strings.ToUpper(strings.ReplaceAll(c.Service, "-", "_"))
	variables := []string{prefix + "_ADDR=" + address.String()}
	tcp, isTCP := address.(*net.TCPAddr)
	if !isTCP {
		return variables
	}
	variables = append(variables, prefix+"_HOST="+tcp.IP.String(), prefix+"_PORT="+strconv.Itoa(tcp.Port))
	if !c.TCP {
		variables = append(variables, prefix+"_URL=http://"+address.String())
	}
	return variables
}
