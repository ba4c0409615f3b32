package socket

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"testing"
	"testing/iotest"
	"time"
)

func TestReadBatchSurvivesATimeoutAndKeepsNoBuffer(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	far, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	accepted, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	near := Adopt(accepted)
	defer near.Close()
	batch := &ReadBatch{Source: near}

	_ = near.SetReadDeadline(time.Now())
	if _, err := batch.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("got %v, want a timeout", err)
	}
	_ = near.SetReadDeadline(time.Time{})
	want := make([]byte, 5*batchBytes+1)
	_, _ = rand.NewChaCha8([32]byte{}).Read(want)
	go func() {
		_, _ = far.Write(want) // a failure shows below
		_ = far.Close()
	}()
	got, err := io.ReadAll(iotest.HalfReader(batch))
	if err != nil || !bytes.Equal(got, want) {
		t.Errorf("read %d of %d bytes, or others: %v", len(got), len(want), err)
	}
	if batch.buffer != nil {
		t.Error("the batch keeps a buffer without unread data")
	}
}
