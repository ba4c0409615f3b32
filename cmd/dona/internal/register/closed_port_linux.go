package register

import (
	"errors"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/dodona-project/dodona/internal/nftrules"
)

// closedPort keeps other machines from the port of a command that listens on all addresses.
type closedPort struct {
	table      nftrules.Table  // nil while the port is open
	except     netip.Addr      // of the mTLS port, if that has the same number
	sockets    map[string]bool // the listeners that were last found to be the command's
	triedEarly bool
}

// closeEarly closes the port as soon as the command listens, which can be long before it is healthy.
// Before that, a rule could block another program, and most commands never require one.
func (p *closedPort) closeEarly(c *Config) {
	defer func() { p.sockets = nil }() // a container engine may not have passed them to its monitor yet
	if p.triedEarly || !c.RefuseExposure || c.AppAddress == "" {
		return
	}
	port, _ := c.applicationPort()
	onAllAddresses := func(a netip.AddrPort) bool { return a.Addr().IsUnspecified() }
	if len(listenersWhere(int(port), onAllAddresses)) == 0 {
		return
	}
	p.triedEarly = true
	_ = p.close(c) // checkExposure tries again, and reports the error
}

// close returns nil if the port is closed, and stays so for as long as its listeners exist.
func (p *closedPort) close(c *Config) error {
	port, except := c.applicationPort()
	sockets := listenersWhere(int(port), func(a netip.AddrPort) bool { return !a.Addr().IsLoopback() && a.Addr() != except })
	if !maps.Equal(sockets, p.sockets) && !heldOnlyByGroup(sockets, c.Command.Process.Pid) {
		return errors.New("a process outside the command's process group has it, as a container engine does")
	}
	p.sockets = sockets
	if p.table != nil && p.except == except {
		return nil
	}
	table, err := nftrules.ClosePort(port, except)
	if err != nil {
		return err
	}
	c.Log.Info("the application listens on all addresses, so its port is now closed to other machines with nftables", "port", port)
	err = p.reopen() // the rule for the mTLS port's previous address
	p.table, p.except = table, except
	return err
}

// reopen removes the rule.
func (p *closedPort) reopen() error {
	if p.table == nil {
		return nil
	}
	return p.table.Close()
}

// applicationPort also returns the address of the mTLS port, if that has the same number.
func (c *Config) applicationPort() (port uint16, mtls netip.Addr) {
	_, text, _ := net.SplitHostPort(c.AppAddress) // it has been validated
	number, _ := strconv.ParseUint(text, 10, 16)
	if own, err := netip.ParseAddrPort(c.Endpoint.Address); err == nil && own.Port() == uint16(number) {
		mtls = own.Addr()
	}
	return uint16(number), mtls
}

// heldOnlyByGroup reports whether a process group has all of the sockets, and no other visible process has
// any. Only that group is killed together with dona, and so with the rule. A container engine's socket
// may also just reserve a port whose packets DNAT takes past the rule.
func heldOnlyByGroup(sockets map[string]bool, group int) bool {
	held := map[string]bool{}
	files, _ := filepath.Glob("/proc/[0-9]*/fd/*") // the pattern is valid
	for _, file := range files {
		target, err := os.Readlink(file)
		if err != nil || !sockets[target] {
			continue
		}
		pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(filepath.Dir(file))))
		switch found, err := syscall.Getpgid(pid); {
		case err != nil: // it has exited
		case found != group:
			return false
		default:
			held[target] = true
		}
	}
	return len(held) == len(sockets)
}
