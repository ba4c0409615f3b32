package command

import (
	"io"
	"os"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/process/childproc"
	"github.com/dodona-project/dodona/internal/protocol/checkoutput"
)

// A stream collects what a command writes to w.
type stream struct {
	r, w   *os.File
	text   *capped
	copied chan struct{}
}

func newStream(text *capped) (*stream, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	s := &stream{r: r, w: w, text: text, copied: make(chan struct{})}
	go func() {
		defer close(s.copied)
		_, _ = io.Copy(s.text, childproc.Drain(r)) // ends at EOF, the deadline or close
	}()
	return s, nil
}

// finish returns the start of the output of a command that has exited. It waits until deadline for children
// that keep the pipe open, and then reads what is still buffered.
func (s *stream) finish(deadline time.Time) string {
	_ = s.w.Close()
	_ = s.r.SetReadDeadline(deadline) // pipes always support deadlines
	<-s.copied
	return string(s.text.start)
}

func (s *stream) close() {
	_ = s.w.Close()
	_ = s.r.Close()
}

// capped keeps the start and the end of a stream.
type capped struct {
	mu         sync.Mutex
	start, end []byte
	hasGap     bool
}

func (c *capped) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := min(len(p), maxOutput-len(c.start))
	c.start = append(c.start, p[:n]...)
	c.end = append(c.end, p[n:]...)
	if excess := len(c.end) - maxOutput; excess > 0 {
		c.end, c.hasGap = c.end[excess:], true
	}
	return len(p), nil
}

func (c *capped) String() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.hasGap {
		return checkoutput.Join(string(c.start), string(c.end))
	}
	return string(c.start) + string(c.end)
}

// output can be read while the command still runs.
type output struct{ stdout, stderr capped }

// transcript omits the unfinished lines of an interrupted command, which may end within a secret.
func (o *output) transcript(interrupted bool) Transcript {
	t := Transcript{Stdout: o.stdout.String(), Stderr: o.stderr.String()}
	if interrupted {
		t.Stdout, t.Stderr = checkoutput.WholeLines(t.Stdout), checkoutput.WholeLines(t.Stderr)
	}
	return t
}
