package tunnel

import (
	"io"
	"net"
	"sync"
	"time"
)

// bufferSize is four full TLS records.
const bufferSize = 4 * recordSize

// halfClosedPoll is how often a half-closed connection is inspected. A peer that has closed its socket
// looks like one that still reads, until its kernel forgets the socket (tcp_fin_timeout, 60 s) and
// responds to a keepalive with a reset.
const halfClosedPoll = 2 * time.Second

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
	// close ends both directions, and leaves the peer the data that it has not read.
	close()
	// gone reports whether the peer is known to have closed both directions.
	gone() bool
	// delivered reports whether the peer's kernel has all that was written.
	delivered() bool
}

// relay copies in both directions, and passes on the end of each. It reports whether both ended regularly.
func relay(a, b side) (complete bool) {
	forward := &direction{from: a, to: b, ended: make(chan struct{})}
	reverse := &direction{from: b, to: a, ended: make(chan struct{})}
	var running sync.WaitGroup
	running.Go(func() { reverse.run(forward) })
	forward.run(reverse)
	running.Wait()
	return forward.complete && reverse.complete
}

// A direction is one half of a relay.
type direction struct {
	from, to side
	ended    chan struct{}
	complete bool
}

// run copies until the source ends, and then waits for the opposite direction. An application that
// keeps its socket would make that last forever, so run ends it once the source is gone and its
// data has been delivered. A source that has closed only its own direction may wait as long as it likes.
func (d *direction) run(opposite *direction) {
	d.complete = pump(d.to, d.from)
	close(d.ended)
	if !d.complete {
		return
	}
	poll := time.NewTicker(halfClosedPoll)
	defer poll.Stop()
	for {
		select {
		case <-opposite.ended:
			return
		case <-poll.C:
		}
		if d.from.gone() && d.to.delivered() {
			d.complete = false
			d.from.close()
			d.to.close()
			return
		}
	}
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
	p.discardOnClose()
	p.close()
}

func (p plain) discardOnClose() {
	if conn, ok := p.Conn.(interface{ SetLinger(int) error }); ok {
		_ = conn.SetLinger(0) // fails only once it is closed
	}
}

func (p plain) close() { _ = p.Close() }

func (p plain) gone() bool { return statusOf(p.Conn).closed }

func (p plain) delivered() bool { return statusOf(p.Conn).delivered }
