package uncaught

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func write(t *testing.T, w io.Writer, text string) {
	t.Helper()
	if n, err := io.WriteString(w, text); n != len(text) || err != nil {
		t.Fatalf("wrote %d of %d bytes: %v", n, len(text), err)
	}
}

func settle() {
	time.Sleep(readDelay + idleTime)
	synctest.Wait()
}

func TestCountsOfTwoStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewCounter(func() { t.Error("output was skipped") })
		stdout, stderr := c.NewStream(), c.NewStream()
		empty := c.Counts()
		write(t, stdout, "GET / 200\n")
		write(t, stderr, "Traceback (most recent call last):\n  File \"a.py\", line 1, in f\n")
		settle()
		if c.Counts() != empty {
			t.Errorf("the counts have changed to %v", c.Counts())
		}
		write(t, stdout, "Traceback (most recent call last):\n  File \"a.py\", line 2, in f\nKeyError\n")
		write(t, stderr, "KeyError: 1\n")
		settle()
		if got := c.Counts(); len(got.Errors) != 1 || got.Errors[0].Count != 2 || got.ProcessId != empty.ProcessId {
			t.Errorf("got %v", got)
		}
		write(t, stderr, "TypeError: a\n    at crash (/a.js:1:1)\n")
		c.Flush()
		if len(c.Counts().Errors) != 2 || len(empty.Errors) > 0 {
			t.Errorf("got %v, and the first counts have become %v", c.Counts(), empty)
		}
	})
}

func TestEndlessOutput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		skips := 0
		c := NewCounter(func() { skips++ })
		w := c.NewStream()
		s := w.(*stream)
		for range 3 {
			c.mu.Lock() // the count is stalled
			for range 100 {
				write(t, w, strings.Repeat("x", 64<<10))
			}
			backlog := len(s.backlog)
			c.mu.Unlock()
			settle()
			if backlog > maxBacklog || len(s.scanner.partial) > maxLine {
				t.Fatalf("kept %d bytes, and a line of %d", backlog, len(s.scanner.partial))
			}
		}
		for i := range 10 * MaxKinds {
			write(t, w, fmt.Sprintf("\nKind%dError: a\n    at total (/a.js:1:1)\n", i))
		}
		settle()
		got := c.Counts().Errors
		if skips != 1 || len(got) != MaxKinds || got[MaxKinds-1].Type != "Kind639Error" {
			t.Errorf("%d warnings, and the errors %v", skips, got)
		}
	})
}

func TestSkippedOutputEndsATrace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewCounter(func() {})
		w := c.NewStream()
		write(t, w, "TypeError: a\n"+strings.Repeat("x", maxBacklog))
		time.Sleep(readDelay)
		synctest.Wait()
		write(t, w, "\n    at other (/a.js:1:1)\n")
		settle()
		if len(c.Counts().Errors) > 0 {
			t.Errorf("parts of two traces became %v", c.Counts())
		}
	})
}
