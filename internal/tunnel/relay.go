package tunnel

import (
	"io"
	"net"
	"sync"
)

// bufferSize is four full TLS records.
const bufferSize = 4 * recordSize

var buffers = sync.Pool{New: func() any { return new([bufferSize]byte) }}

// A side is one end of a relay. Its two directions may be used concurrently.
type side interface {
	// await waits for data where it can, so that an idle connection holds no buffer.
	await() error
	read(p []byte) (int, error)
	// write sends the bytes after the first headerSize, which it may overwrite.
	write(frame []byte) error
	closeWrite() error
	// reset ends both directions with an error. It does not block.
	reset()
}

// relay copies in both directions, and passes on the end of each. It reports whether both ended regularly.
func relay(a, b side) (complete bool) {
	reverse := make(chan bool, 1)
	go func() { reverse <- pump(a, b) }()
	complete = pump(b, a)
	return <-reverse && complete
}

// pump does not reset anything after a failed write, because the other direction may still have to
// deliver an error message. That direction ends by itself, as it reads from the broken side.
func pump(to, from side) (complete bool) {
	for {
		var writeErr error
		err := from.await()
		if err == nil {
			err, writeErr = copyOnce(to, from)
		}
		switch {
		case writeErr != nil:
			return false
		case err == io.EOF: //nolint:errorlint // as io.Reader specifies
			return to.closeWrite() == nil
		case err != nil:
			to.reset()
			from.reset()
			return false
		}
	}
}

func copyOnce(to, from side) (readErr, writeErr error) {
	buffer := buffers.Get().(*[bufferSize]byte)
	defer buffers.Put(buffer)
	n, readErr := from.read(buffer[headerSize:])
	if n > 0 {
		writeErr = to.write(buffer[:headerSize+n])
	}
	return readErr, writeErr
}

// plain is a TCP or Unix socket.
type plain struct{ net.Conn }

func (p plain) await() error {
	if conn, ok := p.Conn.(interface{ AwaitReadable() error }); ok {
		return conn.AwaitReadable()
	}
	return nil
}

func (p plain) read(b []byte) (int, error) {
	if conn, ok := p.Conn.(interface{ TryRead([]byte) (int, error) }); ok {
		return conn.TryRead(b)
	}
	return p.Read(b)
}

func (p plain) write(frame []byte) error {
	_, err := p.Write(frame[headerSize:])
	return err
}

func (p plain) closeWrite() error { return p.Conn.(interface{ CloseWrite() error }).CloseWrite() }

func (p plain) reset() {
	if conn, ok := p.Conn.(interface{ SetLinger(int) error }); ok {
		_ = conn.SetLinger(0) // fails only once it is closed
	}
	_ = p.Close()
}
