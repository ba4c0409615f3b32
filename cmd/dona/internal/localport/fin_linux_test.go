package localport

import (
	"io"
	"log/slog"
	"net"
	"net/netip"
	"testing"
	"time"
)

// slowPort delays the guard's lookup of each connection's owner.
func slowPort(t *testing.T) (l *net.TCPListener, serve func() net.Listener) {
	plain, err := Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = plain.Close() })
	l = plain.(*net.TCPListener)
	if err := holdFINs(l); err != nil {
		t.Fatal(err)
	}
	return l, func() net.Listener {
		users := NewUsers(netip.AddrPort{})
		users.everyone = false
		return users.Guard(l, Port{Log: slog.New(slog.NewTextHandler(t.Output(), nil))})
	}
}

func TestAClientThatWritesAndClosesIsAdmittedOnABusyMachine(t *testing.T) {
	l, serve := slowPort(t)
	client, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(client, "row"); err != nil {
		t.Fatal(err)
	}
	if err := client.Close(); err != nil {
		t.Fatal(err)
	}
	time.Sleep(300 * time.Millisecond) // longer than a delayed acknowledgement

	guarded := serve()
	timeout := time.AfterFunc(20*time.Second, func() { _ = guarded.Close() })
	defer timeout.Stop()
	defer func() { _ = guarded.Close() }()
	conn, err := guarded.Accept()
	if err != nil {
		t.Fatalf("the connection was not admitted: %v", err)
	}
	defer func() { _ = conn.Close() }()
	if data, err := io.ReadAll(conn); err != nil || string(data) != "row" {
		t.Errorf("read %q, %v; want the row and its end", data, err)
	}
}
