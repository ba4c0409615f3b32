package localport

import (
	"errors"
	"net"
	"os"
	"syscall"
	"time"
)

// maxBacklog is Linux's default limit. It ends the accepts of a closing port whose clients keep coming.
const maxBacklog = 4096

// A kernelListener is a TCP or Unix socket.
type kernelListener interface {
	net.Listener
	syscall.Conn
	SetDeadline(time.Time) error
}

// backlogListener accepts the connections that the kernel has completed before it closes. A client may
// have written to one and exited. One goroutine must call Accept until that returns [net.ErrClosed].
type backlogListener struct {
	kernelListener
	late int // accepted since Close
}

// Close only interrupts Accept, which closes the socket.
func (l *backlogListener) Close() error { return l.SetDeadline(time.Unix(1, 0)) }

func (l *backlogListener) Accept() (net.Conn, error) {
	conn, err := l.kernelListener.Accept()
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		return conn, err
	}
	l.late++
	if l.late <= maxBacklog && hasBacklog(l) {
		_ = l.SetDeadline(time.Now().Add(replyTimeout)) // it fails only once the socket is closed
		conn, err = l.kernelListener.Accept()
		_ = l.Close()
	}
	if err != nil {
		_ = l.kernelListener.Close()
		return nil, net.ErrClosed
	}
	return conn, nil
}
