package register

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/internal/socket"
)

// foreignListener reports whether a TCP listener on port belongs to neither the process group
// nor the descendants of pid. It returns false if it cannot inspect one of those.
func foreignListener(port, pid int) bool {
	return anyForeign(func() map[string]bool { return listeners(port) }, pid)
}

// isUnrelated reports whether another program listens on one particular address, while the command
// with the given pid has the same port on loopback. The other could be a container's proxy otherwise.
func isUnrelated(address netip.AddrPort, pid int) bool {
	where := func(matches func(netip.AddrPort) bool) func() map[string]bool {
		return func() map[string]bool { return listenersWhere(int(address.Port()), matches) }
	}
	there := where(func(a netip.AddrPort) bool { return a == address })
	loopback := where(func(a netip.AddrPort) bool { return a.Addr().IsLoopback() })
	if address.Addr().IsUnspecified() || len(there()) != 1 || len(loopback()) == 0 {
		return false
	}
	return anyForeign(there, pid) && !anyForeign(loopback, pid)
}

// anyForeign is foreignListener for the sockets that list returns.
func anyForeign(list func() map[string]bool, pid int) bool {
	sockets := list()
	processes, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	for _, dir := range processes {
		if !belongsTo(filepath.Base(dir), strconv.Itoa(pid)) {
			continue
		}
		files, err := os.ReadDir(dir + "/fd")
		if errors.Is(err, fs.ErrPermission) {
			return false
		}
		for _, file := range files {
			target, err := os.Readlink(dir + "/fd/" + file.Name())
			if errors.Is(err, fs.ErrPermission) {
				return false
			}
			delete(sockets, target)
		}
	}
	// A process of the command may have closed its socket, or exited, before it was inspected.
	for name := range list() {
		if sockets[name] {
			return true
		}
	}
	return false
}

// listeners returns the sockets that listen on port, named as in /proc/PID/fd.
func listeners(port int) map[string]bool {
	return listenersWhere(port, func(netip.AddrPort) bool { return true })
}

func listenersWhere(port int, matches func(netip.AddrPort) bool) map[string]bool {
	sockets := map[string]bool{}
	for inode, address := range listeningOn(port) {
		if matches(address) {
			sockets["socket:["+inode+"]"] = true
		}
	}
	return sockets
}

// listenAddresses returns the addresses of the sockets that listen on a port.
func listenAddresses(_ context.Context, port string) []netip.AddrPort {
	number, _ := strconv.Atoi(port) // it has been validated
	return slices.SortedFunc(maps.Values(listeningOn(number)), netip.AddrPort.Compare)
}

// listeningOn returns the addresses of the sockets that listen on port, by inode.
func listeningOn(port int) map[string]netip.AddrPort {
	sockets := map[string]netip.AddrPort{}
	if found, err := socket.Listeners(uint16(port)); err == nil { // a sandbox may forbid netlink
		for inode, address := range found {
			sockets[fmt.Sprint(inode)] = address
		}
		return sockets
	}
	addListeners(sockets, "/proc/net/tcp", port)
	addListeners(sockets, "/proc/net/tcp6", port)
	return sockets
}

// addListeners allocates only for a listener, because a busy machine's table has megabytes.
func addListeners(sockets map[string]netip.AddrPort, table string, port int) {
	const address, inode = 1, 9
	file, err := os.Open(table)
	if err != nil { // the protocol is disabled
		return
	}
	defer func() { _ = file.Close() }()
	suffix := fmt.Sprintf(":%04X", port)
	listening := []byte(":0000 0A ") // no remote port, and the state
	for lines := bufio.NewScanner(file); lines.Scan(); {
		if !bytes.Contains(lines.Bytes(), listening) {
			continue
		}
		f := strings.Fields(lines.Text())
		if ip, found := strings.CutSuffix(f[address], suffix); found && len(f) > inode {
			sockets[f[inode]] = netip.AddrPortFrom(parseKernelIP(ip), uint16(port))
		}
	}
}

// parseKernelIP parses an address that is printed as 32-bit words in the machine's byte order.
func parseKernelIP(text string) netip.Addr {
	raw, _ := hex.DecodeString(text) // an invalid address is not loopback
	for word := range slices.Chunk(raw, 4) {
		binary.NativeEndian.PutUint32(word, binary.BigEndian.Uint32(word))
	}
	ip, _ := netip.AddrFromSlice(raw)
	return ip.Unmap()
}

// belongsTo reports whether a live process or one of its ancestors is in the group of leader.
func belongsTo(pid, leader string) bool {
	const state, parent, group = 0, 1, 2             // the fields after the command's name
	stat, _ := os.ReadFile("/proc/" + pid + "/stat") // missing if it has exited, and for PID 0
	f := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
	return len(f) > group && f[state] != "Z" && (f[group] == leader || belongsTo(f[parent], leader))
}
