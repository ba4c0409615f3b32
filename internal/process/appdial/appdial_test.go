package appdial

import (
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"runtime"
	"strings"
	"testing"
	"time"
)

func TestSourcesFor(t *testing.T) {
	if !ownAddressReachesLoopback {
		t.Skip("only " + withoutOwnAddress.String() + " is used on " + runtime.GOOS)
	}
	const all = "127.0.0.1 169.254.0.9 10.0.0.5 172.17.0.1 ::1 fe80::1 fd00::2"
	for _, c := range []struct{ to, preferred, own, want string }{
		{"127.0.0.1", "127.0.0.1", all, "[10.0.0.5 172.17.0.1 169.254.0.9]"},
		{"127.0.0.1", "172.17.0.1", all, "[172.17.0.1 10.0.0.5 169.254.0.9]"},
		{"127.0.0.1", "203.0.113.1", all, "[10.0.0.5 172.17.0.1 169.254.0.9]"},
		{"127.0.0.1", "fd00::2", "127.0.0.1 127.0.1.1 ::1 fd00::2", "[127.0.0.6]"},
		{"::1", "10.0.0.5", all, "[fd00::2]"},
		{"::1", "10.0.0.5", "127.0.0.1 10.0.0.5 ::1 fe80::1", "[]"},
		{"172.17.0.1", "10.0.0.5", all, "[172.17.0.1]"},
	} {
		var own []netip.Addr
		for text := range strings.FieldsSeq(c.own) {
			own = append(own, netip.MustParseAddr(text))
		}
		if got := fmt.Sprint(sourcesFor(netip.MustParseAddr(c.to), netip.MustParseAddr(c.preferred), own)); got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestDialNeverComesFromTheTrustedAddress(t *testing.T) {
	for _, c := range []struct{ listen, host string }{
		{"127.0.0.1", "127.0.0.1"},
		{"127.0.0.1", "::ffff:127.0.0.1"},
		{"127.0.0.1", "localhost"},
		{"::1", "::1"},
		{"::1", "localhost"},
	} {
		t.Run(c.listen+" as "+c.host, func(t *testing.T) {
			listen := netip.MustParseAddr(c.listen)
			if _, err := (&target{address: netip.AddrPortFrom(listen, 1)}).findSources(); err != nil {
				t.Skip(err)
			}
			l, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(netip.AddrPortFrom(listen, 0)))
			must(t, err)
			defer l.Close()
			port := fmt.Sprint(l.Addr().(*net.TCPAddr).Port)
			d, err := New(net.JoinHostPort(c.host, port), "127.0.0.1:1", slog.New(slog.DiscardHandler))
			must(t, err)
			for _, target := range d.targets { // as if the machine had just lost these addresses
				lost := netip.MustParseAddr("2001:db8::dead")
				if target.address.Addr().Is4() {
					lost = netip.MustParseAddr("198.51.100.254")
				}
				target.known.Store(&sourceList{[]netip.Addr{lost}, time.Now().Add(time.Hour)})
			}
			conn, err := d.Dial(t.Context())
			must(t, err)
			defer conn.Close()
			accepted, err := l.Accept()
			must(t, err)
			defer accepted.Close()
			from := accepted.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap()
			if from.IsLoopback() && from != withoutOwnAddress {
				t.Errorf("the connection comes from %s", from)
			}
		})
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
