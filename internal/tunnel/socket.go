package tunnel

import (
	"cmp"
	"io"
	"net"
	"sync"

	"github.com/dodona-project/dodona/internal/socket"
)

const (
	recordSize = 16 << 10 // the most that a TLS record carries

	// sealedSize has room for a full frame and the overhead of its records.
	sealedSize = bufferSize + 1<<10
)

var sealedBuffers = sync.Pool{New: func() any { return new([sealedSize]byte) }}

// A recordSocket is the socket below TLS, which would otherwise make a system call for each record.
type recordSocket struct {
	net.Conn
	in socket.ReadBatch

	mu   sync.Mutex // TLS also writes while it reads, such as an alert
	held []byte     // nil unless a large frame is being written
}

func newRecordSocket(conn net.Conn) *recordSocket {
	return &recordSocket{Conn: conn, in: socket.ReadBatch{Source: conn}}
}

func (s *recordSocket) Read(p []byte) (int, error) { return s.in.Read(p) }

func (s *recordSocket) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.held == nil {
		return s.Conn.Write(p)
	}
	s.held = append(s.held, p...)
	return len(p), nil
}

// writeThrough writes a frame to the TLS connection above s, and sends its records together.
func (s *recordSocket) writeThrough(secure io.Writer, frame []byte) error {
	if len(frame) <= recordSize {
		_, err := secure.Write(frame)
		return err
	}
	buffer := sealedBuffers.Get().(*[sealedSize]byte)
	defer sealedBuffers.Put(buffer)
	s.mu.Lock()
	s.held = buffer[:0]
	s.mu.Unlock()
	_, sealErr := secure.Write(frame)
	s.mu.Lock()
	defer s.mu.Unlock()
	_, err := s.Conn.Write(s.held)
	s.held = nil
	return cmp.Or(sealErr, err)
}
