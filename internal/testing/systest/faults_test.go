//go:build linux

package systest

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/process/spawn"
)

// connect returns both ends of a connection through a new relay.
func connect(t *testing.T) (relay *Relay, client, server net.Conn) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	Must(t, err)
	defer listener.Close()
	relay = New(t, "").Relay(listener.Addr().String())
	client, err = net.Dial("tcp", relay.Address)
	Must(t, err)
	server, err = listener.Accept()
	Must(t, err)
	t.Cleanup(func() {
		_ = client.Close()
		_ = server.Close()
	})
	return relay, client, server
}

func send(t *testing.T, conn net.Conn) {
	t.Helper()
	_, err := conn.Write([]byte{1})
	Must(t, err)
}

func receive(conn net.Conn, timeout time.Duration) error {
	_ = conn.SetReadDeadline(time.Now().Add(timeout))
	_, err := conn.Read(make([]byte, 1))
	return err
}

func TestDropHoldsOneDirectionUntilRepaired(t *testing.T) {
	relay, client, server := connect(t)
	relay.Impair(Impairment{Drop: true}, Impairment{})
	send(t, client)
	Must(t, client.(*net.TCPConn).CloseWrite())
	send(t, server)
	Must(t, receive(client, Patience))
	if err := receive(server, 50*time.Millisecond); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("got %v, want a timeout", err)
	}
	relay.Impair(Impairment{}, Impairment{})
	Must(t, receive(server, Patience))
	if err := receive(server, Patience); !errors.Is(err, io.EOF) {
		t.Fatalf("got %v, want EOF", err)
	}
}

func TestResetOfResponsesDeliversADelayedRequest(t *testing.T) {
	const delay = 50 * time.Millisecond
	relay, client, server := connect(t)
	relay.Impair(Impairment{Delay: delay}, Impairment{Reset: true})
	start := time.Now()
	send(t, client)
	Must(t, receive(server, Patience))
	if took := time.Since(start); took < delay {
		t.Errorf("the request took %s, want at least %s", took, delay)
	}
	send(t, server)
	if err := receive(client, Patience); !errors.Is(err, syscall.ECONNRESET) {
		t.Fatalf("got %v, want a reset", err)
	}
}

func awaitExit(t *testing.T, p *Process, want string) {
	t.Helper()
	Eventually(t, func() error {
		if _, how := p.Exited(); !strings.Contains(how, want) {
			return fmt.Errorf("the exit status is %q, want %q", how, want)
		}
		return nil
	})
}

func TestLogAndDiskFaults(t *testing.T) {
	s := New(t, "")
	p := s.Start("writer", nil, "sh", "-c", `while echo line && echo line >"$0"; do sleep 0.01; done`, s.Path("file"))
	Must(t, p.Log.Close())
	awaitExit(t, p, "broken pipe")

	Must(t, p.Log.Resume())
	Must(t, p.Log.Stall())
	_ = os.Remove(s.Path("file"))
	Must(t, p.Start())
	time.Sleep(100 * time.Millisecond) // a slow start can only make this pass
	if _, err := os.Stat(s.Path("file")); err == nil {
		t.Error("a write to the stalled log did not block")
	}

	Must(t, p.SetDiskFull(true))
	Must(t, p.Log.Resume())
	awaitExit(t, p, "file size limit exceeded")
}

func TestDisconnectResetsAnIdleConnection(t *testing.T) {
	relay, client, server := connect(t)
	send(t, client)
	Must(t, receive(server, Patience))
	relay.Disconnect()
	if err := receive(client, Patience); !errors.Is(err, syscall.ECONNRESET) {
		t.Fatalf("got %v, want a reset", err)
	}
}

func TestNoDescendantOutlivesTheTest(t *testing.T) {
	var started []int
	t.Run("with children", func(t *testing.T) {
		p := New(t, "").Start("parent", nil, "sh", "-c", `sleep 600 & "$0" sleep 600 & wait`, Tool(t, "setsid"))
		Until(t, "both children", func() bool { started = p.Descendants(); return len(started) == 2 })
	})
	for _, pid := range started {
		if spawn.Alive(pid) {
			t.Errorf("process %d is still running", pid)
		}
	}
}
