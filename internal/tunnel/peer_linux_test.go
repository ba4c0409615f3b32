package tunnel

import (
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/dodona-project/dodona/internal/socket"
)

// patience is reached only if something never happens.
const patience = 90 * time.Second

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func long(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	t.Parallel()
}

func listen(t *testing.T) net.Listener {
	config := net.ListenConfig{}
	config.SetMultipathTCP(false) // it supports no socket filter
	l, err := config.Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// connect returns a socket as this package has them, and its peer.
func connect(t *testing.T) (own net.Conn, peer *net.TCPConn) {
	l := listen(t)
	own, err := net.Dial("tcp", l.Addr().String())
	must(t, err)
	own = socket.Adopt(own)
	accepted, err := l.Accept()
	must(t, err)
	must(t, accepted.SetDeadline(time.Now().Add(patience)))
	t.Cleanup(func() {
		_ = own.Close()
		_ = accepted.Close()
	})
	return own, accepted.(*net.TCPConn)
}

// dropAll makes a socket ignore every packet.
func dropAll(t *testing.T, fd int) {
	program := &unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
	must(t, unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, program))
}

func die(t *testing.T, conn *net.TCPConn) {
	must(t, conn.SetKeepAlive(false))
	control(conn, func(fd int) { dropAll(t, fd) })
}

// flood writes until the socket is closed.
func flood(conn net.Conn) {
	data := make([]byte, 1<<20)
	for {
		if _, err := conn.Write(data); err != nil {
			return
		}
	}
}

func TestPeerWatch(t *testing.T) {
	// By then, an uncapped pause between window probes is several times the timeout.
	const stall = 15 * time.Second
	for name, c := range map[string]struct {
		oldKernel, peerProbes bool
		sends, peerSends      bool
	}{
		"idle":                             {},
		"closed window":                    {sends: true},
		"closed window, old kernel":        {sends: true, oldKernel: true, peerProbes: true},
		"closed window, no probes at all":  {sends: true, oldKernel: true},
		"both windows closed, old kernels": {sends: true, oldKernel: true, peerSends: true},
	} {
		t.Run(name, func(t *testing.T) {
			long(t)
			own, peer := connect(t)
			must(t, peer.SetKeepAliveConfig(net.KeepAliveConfig{Enable: c.peerProbes, Idle: time.Second, Interval: time.Second}))
			w := watchPeer(own, MinDeadPeerTimeout)
			defer w.stop()
			dead := make(chan struct{})
			w.onDeath(func() { close(dead) })
			if c.oldKernel {
				restoreBackoff(own)
			}
			if c.sends {
				go flood(own)
			}
			if c.peerSends {
				go flood(peer)
			}
			select {
			case <-dead:
				t.Fatal("a peer that does not read counts as dead")
			case <-time.After(stall):
			}
			if c.peerSends {
				return // its window probes cannot be stopped
			}
			die(t, peer)
			begin := time.Now()
			select {
			case <-dead:
				t.Logf("noticed after %.1f s", time.Since(begin).Seconds())
			case <-time.After(2 * patience):
				t.Fatal("the death was not noticed")
			}
		})
	}
}

func (w *peerWatch) awaitRest(t *testing.T) {
	t.Helper()
	for deadline := time.Now().Add(patience); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		w.mu.Lock()
		resting := w.resting
		w.mu.Unlock()
		if resting {
			return
		}
	}
	t.Fatal("a silent connection is still polled")
}

func TestARestingWatchNoticesADeath(t *testing.T) {
	for name, after := range map[string]func(watched) error{
		"silence":    func(watched) error { return nil },
		"write":      func(s watched) error { return s.write(make([]byte, headerSize+1)) },
		"half-close": watched.closeWrite,
	} {
		t.Run(name, func(t *testing.T) {
			long(t)
			own, peer := connect(t)
			w := watchPeer(own, MinDeadPeerTimeout)
			defer w.stop()
			dead := make(chan struct{})
			w.onDeath(func() { close(dead) })
			w.awaitRest(t)
			die(t, peer)
			begin := time.Now()
			must(t, after(watched{plain{own}, w}))
			select {
			case <-dead:
				t.Logf("noticed after %.1f s", time.Since(begin).Seconds())
			case <-time.After(patience):
				t.Fatal("the death was not noticed")
			}
		})
	}
}

func TestAResetIsNoDeath(t *testing.T) {
	long(t)
	own, peer := connect(t)
	w := watchPeer(own, MinDeadPeerTimeout)
	defer w.stop()
	remove := w.onDeath(func() { t.Error("a peer that has reset the connection counts as dead") })
	defer remove()
	w.awaitRest(t)
	plain{peer}.reset()
	if _, err := own.Read(make([]byte, 1)); !errors.Is(err, unix.ECONNRESET) {
		t.Errorf("the read has returned %v", err)
	}
}

// A halfClosed is a relay whose server has sent a response, and closed its direction.
type halfClosed struct {
	client, server *net.TCPConn
	ended          chan bool
}

func newHalfClosed(t *testing.T, response int) halfClosed {
	long(t)
	local, client := connect(t)
	remote, server := connect(t)
	control(remote, func(fd int) { setOption(fd, unix.TCP_KEEPIDLE, 1) })
	control(server, func(fd int) { setOption(fd, unix.TCP_LINGER2, 1) }) // instead of tcp_fin_timeout
	h := halfClosed{client, server, make(chan bool, 1)}
	go func() { h.ended <- relay(plain{local}, plain{remote}) }()
	_, err := server.Write(make([]byte, response))
	must(t, err)
	must(t, server.CloseWrite())
	return h
}

func (h halfClosed) expectOpen(t *testing.T) {
	t.Helper()
	select {
	case <-h.ended:
		t.Fatal("the relay has ended")
	case <-time.After(4 * halfClosedPoll):
	}
}

func TestAHalfClosedRelayEndsOnceItsDataIsDelivered(t *testing.T) {
	const size = 512 << 10 // more than the client's kernel accepts
	h := newHalfClosed(t, size)
	must(t, h.server.Close())
	h.expectOpen(t)
	n, err := io.Copy(io.Discard, h.client)
	if n != size || err != nil {
		t.Errorf("the client has got %d bytes, and %v", n, err)
	}
	select {
	case complete := <-h.ended:
		if complete {
			t.Error("the tunnel would be reused")
		}
	case <-time.After(patience):
		t.Error("the relay has not ended")
	}
}

func TestAPeerThatHasClosedOnlyItsDirectionKeepsReceiving(t *testing.T) {
	h := newHalfClosed(t, 1)
	h.expectOpen(t)
	_, err := io.WriteString(h.client, "late")
	must(t, err)
	must(t, h.client.CloseWrite())
	got, err := io.ReadAll(h.server)
	if string(got) != "late" || err != nil || !<-h.ended {
		t.Errorf("the server has got %q, and %v", got, err)
	}
}
