package gateway

import (
	"encoding/hex"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// checkResources checks that the gateway has no file open for writing, has written
// nothing to disk, and is connected only to the known addresses.
func (g *gateway) checkResources(known []string) {
	t := g.t
	t.Helper()
	if runtime.GOOS != "linux" {
		return
	}
	dir := fmt.Sprintf("/proc/%d", g.PID())
	fds, err := os.ReadDir(dir + "/fd")
	systest.Must(t, err)
	for _, fd := range fds {
		to, err := os.Readlink(filepath.Join(dir, "fd", fd.Name()))
		if err != nil || !strings.HasPrefix(to, "/") || to == os.DevNull {
			continue // already closed, or not a file
		}
		info, err := os.ReadFile(filepath.Join(dir, "fdinfo", fd.Name()))
		if err != nil {
			continue
		}
		_, flags, _ := strings.Cut(string(info), "flags:")
		mode, err := strconv.ParseUint(strings.Fields(flags)[0], 8, 64)
		if err != nil || mode&syscall.O_ACCMODE != syscall.O_RDONLY {
			t.Errorf("%s is open for writing: flags %o, %v", to, mode, err)
		}
	}
	for _, peer := range g.peers() {
		if !slices.Contains(known, peer) {
			t.Errorf("unexpected connection to %s", peer)
		}
	}
	if text, err := os.ReadFile(dir + "/io"); err == nil {
		for _, line := range strings.Split(string(text), "\n") {
			if n, ok := strings.CutPrefix(line, "write_bytes: "); ok && n != "0" {
				t.Errorf("%s bytes were written to disk", n)
			}
		}
	}
}

// peers returns the remote address of each outgoing TCP connection, and the listener's
// address for each incoming one.
func (g *gateway) peers() (out []string) {
	t := g.t
	t.Helper()
	dir := fmt.Sprintf("/proc/%d/fd", g.PID())
	fds, err := os.ReadDir(dir)
	systest.Must(t, err)
	own := map[string]bool{}
	for _, fd := range fds {
		if to, err := os.Readlink(filepath.Join(dir, fd.Name())); err == nil && strings.HasPrefix(to, "socket:[") {
			own[strings.TrimSuffix(strings.TrimPrefix(to, "socket:["), "]")] = true
		}
	}
	for _, table := range []string{"/proc/net/tcp", "/proc/net/tcp6"} {
		text, _ := os.ReadFile(table) // IPv6 may be disabled
		for line := range strings.Lines(string(text)) {
			cells := strings.Fields(line)
			const listening = "0A"
			if len(cells) < 10 || !own[cells[9]] || cells[3] == listening {
				continue
			}
			local, remote := parseProcAddress(t, cells[1]), parseProcAddress(t, cells[2])
			if local == g.clients || local == g.admin {
				remote = local
			}
			out = append(out, remote)
		}
	}
	return out
}

// parseProcAddress decodes an address in /proc/net/tcp.
func parseProcAddress(t *testing.T, text string) string {
	t.Helper()
	host, port, _ := strings.Cut(text, ":")
	raw, err := hex.DecodeString(host)
	systest.Must(t, err)
	for i := 0; i+4 <= len(raw); i += 4 { // little-endian words
		slices.Reverse(raw[i : i+4])
	}
	a, _ := netip.AddrFromSlice(raw)
	n, err := strconv.ParseUint(port, 16, 16)
	systest.Must(t, err)
	return netip.AddrPortFrom(a.Unmap(), uint16(n)).String()
}
