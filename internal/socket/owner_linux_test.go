package socket

import (
	"errors"
	"net"
	"os"
	"testing"
)

func TestOwners(t *testing.T) {
	for _, address := range []string{"127.0.0.1:0", "127.0.1.1:0", "[::1]:0"} {
		t.Run(address, func(t *testing.T) {
			l, err := net.Listen("tcp", address)
			if err != nil {
				t.Skip("this machine lacks the address:", err)
			}
			t.Cleanup(func() { _ = l.Close() })
			at := l.Addr().(*net.TCPAddr)
			client, dialErr := net.DialTCP("tcp", nil, at)
			server, err := l.Accept()
			if err := errors.Join(dialErr, err); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = server.Close() })
			if owner, err := PeerOwner(server); err != nil || owner.UID != os.Geteuid() || owner.Inode == 0 {
				t.Errorf("the peer is %+v: %v", owner, err)
			}
			if owner, err := ListenerOwner(at.AddrPort()); err != nil || owner.UID != os.Geteuid() {
				t.Errorf("the listener is %+v: %v", owner, err)
			}

			if err := errors.Join(client.SetLinger(0), client.Close(), l.Close()); err != nil {
				t.Fatal(err)
			}
			if owner, err := PeerOwner(server); !errors.Is(err, ErrNoOwner) {
				t.Errorf("after a reset, the peer is %+v: %v", owner, err)
			}
		})
	}
}
