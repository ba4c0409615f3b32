package setup

import (
	"encoding/binary"
	"encoding/hex"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// WarnAboutOpenPorts adds a warning for each address on which a running version of the site accepts
// connections around the proxy. It reads the kernel's tables, and connects to nothing.
func (p *Plan) WarnAboutOpenPorts() {
	site, own := p.Settings, "127.0.0.1"
	if site.Joined() { // the proxy is on another machine, so one address must be open
		own = "this machine's private address"
	}
	var warnings []string
	listening := p.machine.listeningSockets()
	for socket, unit := range p.machine.socketsOfVersions(site.Service) {
		address, listens := listening[socket]
		isOpen := address.Addr().IsUnspecified() || !site.Joined() && !address.Addr().IsLoopback()
		if listens && isOpen {
			warnings = append(warnings, unit+" listens on "+address.String()+
				", so other machines can reach it around the proxy, even while it is held or replaced; make it listen on "+own+", or block that port")
		}
	}
	slices.Sort(warnings)
	p.Warnings = append(p.Warnings, slices.Compact(warnings)...)
}

// socketsOfVersions returns the unit of each socket, which is named as in /proc/PID/fd. A container
// is not in its version's unit, and is published only on the registered address.
func (m *Machine) socketsOfVersions(service string) map[string]string {
	unitName := regexp.MustCompile(`/(` + regexp.QuoteMeta(service) + `@[^/\n]+)\.service`)
	units := map[string]string{}
	processes, _ := filepath.Glob(m.path("/proc/[0-9]*")) // the pattern is valid
	for _, dir := range processes {
		groups, _ := os.ReadFile(dir + "/cgroup") // it may have exited
		unit := unitName.FindSubmatch(groups)
		if unit == nil {
			continue
		}
		files, _ := os.ReadDir(dir + "/fd")
		for _, file := range files {
			if target, err := os.Readlink(dir + "/fd/" + file.Name()); err == nil {
				units[target] = string(unit[1])
			}
		}
	}
	return units
}

// listeningSockets returns the address of each listening TCP socket.
func (m *Machine) listeningSockets() map[string]netip.AddrPort {
	const local, state, inode, listening = 1, 3, 9, "0A"
	sockets := map[string]netip.AddrPort{}
	for _, file := range []string{"/proc/net/tcp", "/proc/net/tcp6"} {
		table, _ := m.read(file) // missing if the protocol is disabled
		for line := range strings.Lines(table) {
			fields := strings.Fields(line)
			if len(fields) <= inode || fields[state] != listening {
				continue
			}
			if address := parseSocketAddress(fields[local]); address.IsValid() {
				sockets["socket:["+fields[inode]+"]"] = address
			}
		}
	}
	return sockets
}

// parseSocketAddress decodes text such as 0100007F:EE48, whose IP address is in words of the
// machine's byte order.
func parseSocketAddress(text string) netip.AddrPort {
	words, portText, _ := strings.Cut(text, ":")
	ip, ipErr := hex.DecodeString(words)
	port, portErr := strconv.ParseUint(portText, 16, 16)
	if ipErr != nil || portErr != nil {
		return netip.AddrPort{}
	}
	for i := 0; i+4 <= len(ip); i += 4 {
		binary.NativeEndian.PutUint32(ip[i:], binary.BigEndian.Uint32(ip[i:]))
	}
	address, _ := netip.AddrFromSlice(ip) // invalid for any other length
	return netip.AddrPortFrom(address.Unmap(), uint16(port))
}
