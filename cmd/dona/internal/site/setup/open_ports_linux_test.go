package setup

import (
	"errors"
	"net"
	"os"
	"strings"
	"testing"
)

// The sockets and the kernel's tables are real. Only the process's unit is made up.
func TestVersionThatIsReachableAroundTheProxyIsReported(t *testing.T) {
	m := newMachine(t)
	m.put("/proc/7/cgroup", "0::/system.slice/system-web.slice/web@v2.service\n")
	if err := errors.Join(os.Symlink("/proc/self/fd", m.path("/proc/7/fd")), os.Symlink("/proc/net", m.path("/proc/net"))); err != nil {
		t.Fatal(err)
	}
	warnings := func(s Settings) string {
		p := &Plan{machine: &m.Machine, Settings: s}
		p.WarnAboutOpenPorts()
		return strings.Join(p.Warnings, "\n")
	}
	for address, isOpen := range map[string]bool{"127.0.0.1:0": false, "0.0.0.0:0": true, "[::1]:0": false, "[::]:0": true} {
		network := "tcp4"
		if strings.HasPrefix(address, "[") {
			network = "tcp6"
		}
		listener, err := net.Listen(network, address)
		if err != nil {
			t.Logf("%s: %v", address, err) // IPv6 may be disabled
			continue
		}
		for _, site := range []Settings{{Service: "web"}, {Service: "web", Remote: "10.0.0.1"}} {
			got := warnings(site)
			if isOpen != (got != "") || isOpen && !strings.HasPrefix(got, "web@v2 listens on "+listener.Addr().String()+",") {
				t.Errorf("%s: got %q", address, got)
			}
		}
		if got := warnings(Settings{Service: "eb"}); got != "" {
			t.Errorf("another site got %q", got)
		}
		if err := listener.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
