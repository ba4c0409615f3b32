// Package tunnel carries the TCP connections of dona run. A [Caller] routes local connections to a
// service, and a [Server] accepts them over mTLS for its application.
//
// A tunnel is an mTLS connection with the ALPN protocol dona-tcp/1. It carries one TCP connection at
// a time, in frames with a type of one byte and a length of three:
//
//	caller: open
//	server: accept, or refuse with a reason
//	both:   any number of data frames, then end
//
// After both sides have sent end, the tunnel can carry another connection, which saves a handshake.
// If it closes before that, the connection is reset, so that no application takes a broken
// transfer for a complete one.
package tunnel

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"time"
)

const (
	protocolName = "dona-tcp/1"

	// codeNotPrimary precedes the reason of a [fenceRefusal].
	codeNotPrimary = "NOT_PRIMARY: "

	connectTimeout = 5 * time.Second // for the dial, and again for the handshake and for a reply to open
	callerIdle     = 5 * time.Minute
	serverIdle     = 2 * callerIdle
)

type frameType byte

const (
	frameOpen frameType = iota + 1
	frameAccept
	frameRefuse
	frameData
	frameEnd
	frameNoApplication // in place of frameRefuse, but only for the hosts, since a caller of 0.10.0 does not know it
)

const (
	headerSize = 4
	maxReason  = 1 << 10
)

// A tunnel is a TLS connection, and the socket below it. Closing the socket never blocks.
type tunnel struct {
	secure  net.Conn
	records *recordSocket
	socket  io.Closer
	peer    *peerWatch
}

func (t tunnel) close() {
	t.peer.stop()
	_ = t.socket.Close()
}

// writeFrame sends frame, whose first headerSize bytes it overwrites.
func (t tunnel) writeFrame(kind frameType, frame []byte) error {
	binary.BigEndian.PutUint32(frame, uint32(kind)<<24|uint32(len(frame)-headerSize))
	t.peer.beginWrite()
	defer t.peer.endWrite()
	return t.records.writeThrough(t.secure, frame)
}

func (t tunnel) send(kind frameType, text string) error {
	return t.writeFrame(kind, append(make([]byte, headerSize), text[:min(len(text), maxReason)]...))
}

// A stream is the TCP connection that a tunnel carries at the moment.
type stream struct {
	tunnel
	header [headerSize]byte
	left   int // of the current frame
}

// next reads a frame's header. A tunnel never ends in the middle of a stream, so it does not return io.EOF.
func (s *stream) next() (frameType, error) {
	if _, err := io.ReadFull(s.secure, s.header[:]); err != nil {
		return 0, broken(err)
	}
	s.left = int(binary.BigEndian.Uint32(s.header[:]) & (1<<24 - 1))
	return frameType(s.header[0]), nil
}

func broken(err error) error {
	if err == io.EOF { //nolint:errorlint // as io.Reader specifies
		return io.ErrUnexpectedEOF
	}
	return err
}

// expect reads a frame without content. A refusal becomes an error.
func (s *stream) expect(want frameType, timeout time.Duration) error {
	_ = s.secure.SetReadDeadline(time.Now().Add(timeout)) // fails only once it is closed
	defer func() { _ = s.secure.SetReadDeadline(time.Time{}) }()
	kind, err := s.next()
	switch {
	case err != nil:
		return err
	case kind == want && s.left == 0:
		return nil
	case (kind != frameRefuse && kind != frameNoApplication) || s.left > maxReason:
		return fmt.Errorf("unexpected frame of type %d", kind)
	}
	reason := make([]byte, s.left)
	if _, err := io.ReadFull(s.secure, reason); err != nil {
		return broken(err)
	}
	if kind == frameNoApplication {
		return fmt.Errorf("%w: %s", ErrNoApplication, reason)
	}
	if text, isFenced := bytes.CutPrefix(reason, []byte(codeNotPrimary)); isFenced {
		return fenceRefusal{refusal(text)}
	}
	return refusal(reason)
}

// A refusal is a server's reason for not connecting a caller.
type refusal string

func (r refusal) Error() string { return string(r) }

// A fenceRefusal is from a server that is not a primary, so a switch may be on its way to the caller.
type fenceRefusal struct{ refusal }

func (r fenceRefusal) Unwrap() error { return r.refusal }

func (s *stream) await() error {
	for s.left == 0 {
		kind, err := s.next()
		switch {
		case err != nil:
			return err
		case kind == frameEnd && s.left == 0:
			return io.EOF
		case kind != frameData:
			return fmt.Errorf("unexpected frame of type %d", kind)
		}
	}
	return nil
}

// read waits for the rest of the frame, which its sender has written in one piece.
func (s *stream) read(p []byte) (int, error) {
	n, err := io.ReadFull(s.secure, p[:min(len(p), s.left)])
	s.left -= n
	return n, broken(err)
}

func (s *stream) write(frame []byte) error { return s.writeFrame(frameData, frame) }

func (s *stream) closeWrite() error { return s.send(frameEnd, "") }

func (s *stream) reset() { s.close() }

// gone relies on a peer never closing only one direction of a tunnel.
func (s *stream) gone() bool { return statusOf(s.records.Conn).peerClosed }

func (s *stream) delivered() bool { return statusOf(s.records.Conn).delivered }
