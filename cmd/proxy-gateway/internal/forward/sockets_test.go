package forward_test

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/dodona-project/dodona/internal/socket"
)

// A short read stops at urgent data and before EOF, and no further event follows for either.
func TestSocketReadsEverything(t *testing.T) {
	for _, address := range []string{"127.0.0.1:0", "[::1]:0"} {
		l, err := net.Listen("tcp", address)
		if err != nil && address[0] == '[' {
			continue // no IPv6 on this machine
		} else if err != nil {
			t.Fatal(err)
		}
		l = socket.Listener(l)
		t.Cleanup(func() { _ = l.Close() })
		client, err := socket.Dial(t.Context(), addrPort(t, l.Addr().String()), time.Now().Add(patience))
		if err != nil {
			t.Fatal(err)
		}
		from := client.LocalAddr().String()
		server, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		_ = server.SetDeadline(time.Now().Add(patience))
		raw, _ := client.(syscall.Conn).SyscallConn()
		_ = raw.Control(func(fd uintptr) { _ = unix.Send(int(fd), []byte("ab!"), unix.MSG_OOB) })
		_, _ = io.WriteString(client, "cd")
		_ = client.Close()
		if got, err := io.ReadAll(server); string(got) != "abcd" || err != nil || server.RemoteAddr().String() != from {
			t.Errorf("read %q, %v from %v, want it from %s", got, err, server.RemoteAddr(), from)
		}
		_ = server.Close()
	}
}

// Tunnels share event loops, which a client that does not read must not block.
func TestStalledTunnel(t *testing.T) {
	sent := make([]byte, 16<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(sent)
	g, _ := tunnelTo(t, listen(t, func(c net.Conn) { _, _ = c.Write(sent) }), nil)
	_, stalled := g.open()
	other, _ := tunnelTo(t, echo(t), nil)
	for range 32 {
		conn, in := other.open()
		_, _ = io.WriteString(conn, "x")
		if b, err := in.ReadByte(); b != 'x' {
			t.Fatalf("read %q, %v", b, err)
		}
	}
	if got, err := io.ReadAll(stalled); !bytes.Equal(got, sent) {
		t.Errorf("%d of %d bytes arrived, or they differ: %v", len(got), len(sent), err)
	}
}
