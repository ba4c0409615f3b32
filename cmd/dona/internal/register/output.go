package register

import (
	"io"
	"log/slog"
	"os"
	"os/exec"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/uncaught"
	"github.com/dodona-project/dodona/internal/process/childproc"
)

// An output copies a command's stdout and stderr, and counts the uncaught errors in them.
type output struct {
	*uncaught.Counter
	readers, writers []*os.File
	copying          sync.WaitGroup
}

// inspectOutput replaces the streams of a command that has not started.
func inspectOutput(cmd *exec.Cmd, log *slog.Logger) (_ *output, err error) {
	o := &output{Counter: uncaught.NewCounter(func() {
		log.Warn("the command prints too much to count all of its errors; the output itself is complete")
	})}
	stderr, isShared := cmd.Stderr, sameFile(cmd.Stdout, cmd.Stderr)
	if cmd.Stdout, err = o.forward(cmd.Stdout); err != nil {
		return nil, err
	}
	cmd.Stderr = cmd.Stdout // two pipes would change the order of the lines
	if !isShared {
		cmd.Stderr, err = o.forward(stderr)
	}
	return o, err
}

func sameFile(a, b io.Writer) bool {
	stat := func(w io.Writer) os.FileInfo {
		file, _ := w.(*os.File)
		info, _ := file.Stat() // nil unless it is an open file
		return info
	}
	return a == b || os.SameFile(stat(a), stat(b))
}

// forward returns a file for the command to write to in place of a destination.
func (o *output) forward(destination io.Writer) (*os.File, error) {
	r, w, err := openChannel(destination)
	if err != nil {
		return nil, err
	}
	o.readers, o.writers = append(o.readers, r), append(o.writers, w)
	both := io.MultiWriter(o.NewStream(), lossyWriter{destination})
	o.copying.Go(func() {
		// One read empties the pipe, so it does not end within a line that was written as a whole.
		buffer := make([]byte, childproc.MaxPipeCapacity)
		_, _ = io.CopyBuffer(both, childproc.Drain(r), buffer) // a terminal reports its end as an error
	})
	return w, nil
}

// A lossyWriter ignores errors, so that a full disk or a restart of the log collector cannot block the command.
type lossyWriter struct{ io.Writer }

func (w lossyWriter) Write(p []byte) (int, error) {
	_, _ = w.Writer.Write(p)
	return len(p), nil
}

// close passes on what the command has printed before it exited, unless the destination blocks until the timeout.
func (o *output) close(timeout time.Duration) {
	for i, r := range o.readers {
		_ = o.writers[i].Close()
		_ = r.SetReadDeadline(time.Now()) // a daemon that the command has started may still have the other end
	}
	copied := make(chan struct{})
	go func() {
		o.copying.Wait()
		for _, r := range o.readers {
			_ = r.Close()
		}
		close(copied)
	}()
	select {
	case <-copied:
	case <-time.After(timeout):
	}
}
