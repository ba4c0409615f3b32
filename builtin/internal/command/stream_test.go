package command

import (
	"testing"
	"time"
)

func TestOutputIsKeptAfterTheDeadline(t *testing.T) {
	for range 100 { // the reader may or may not run before the deadline is set
		s, err := newStream(new(capped))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.w.WriteString("0.25"); err != nil {
			t.Fatal(err)
		}
		got := s.finish(time.Now().Add(-time.Second))
		s.close()
		if got != "0.25" {
			t.Fatalf("got %q", got)
		}
	}
}
