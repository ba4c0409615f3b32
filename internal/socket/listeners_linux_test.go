package socket

import (
	"net"
	"testing"
)

func TestListenersOmitsConnectionsAndOtherPorts(t *testing.T) {
	for _, address := range []string{"127.0.0.1:0", "[::1]:0"} {
		t.Run(address, func(t *testing.T) {
			l, err := net.Listen("tcp", address)
			if err != nil {
				t.Skip("the machine lacks this address")
			}
			defer l.Close()
			want := l.Addr().(*net.TCPAddr).AddrPort()
			conn, err := net.Dial("tcp", want.String())
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			found, err := Listeners(want.Port())
			matches := 0
			for inode, got := range found {
				if inode != 0 && got == want {
					matches++
				}
			}
			if err != nil || matches != 1 {
				t.Errorf("got %v and %v, want %s", found, err, want)
			}
		})
	}
}
