package proxy

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

func batchedPipe(t *testing.T) (*clientConn, net.Conn) {
	near, far := net.Pipe()
	t.Cleanup(func() { _ = far.Close() })
	c := &clientConn{Conn: near, timeout: time.Minute, release: func() {}}
	c.useHTTP2()
	return c, far
}

func TestBatchedWritesArriveInOrder(t *testing.T) {
	c, far := batchedPipe(t)
	random := rand.NewChaCha8([32]byte{})
	want := make([]byte, 1<<20)
	_, _ = random.Read(want)
	go func() {
		for rest := want; len(rest) > 0; {
			size := 1 + rand.New(random).IntN(8<<(random.Uint64()%14))
			n, err := c.Write(rest[:min(size, len(rest))])
			if rest = rest[n:]; err != nil {
				_ = c.Close()
				return
			}
		}
	}()
	got := make([]byte, len(want))
	if _, err := io.ReadFull(far, got); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the data differs: %v", err)
	}
}

func TestCloseEndsABlockedBatch(t *testing.T) {
	c, far := batchedPipe(t)
	c.timeout = time.Hour
	if _, err := c.Write([]byte("GOAWAY")); err != nil {
		t.Fatal(err)
	}
	_ = c.Close()
	if n, err := far.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("read %d bytes from a closed connection: %v", n, err)
	}
}

func TestBatchTimeoutClosesTheConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, far := batchedPipe(t)
		if _, err := c.Write([]byte("never read")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(c.timeout + time.Second)
		if _, err := far.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
			t.Errorf("got %v, want a closed connection", err)
		}
	})
}
