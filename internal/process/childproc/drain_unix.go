//go:build unix

package childproc

import (
	"errors"
	"io"
	"os"
	"syscall"
)

// Drain reads a pipe until its read deadline, and then what is still buffered. Set the deadline
// once the child has exited, because a descendant may keep the pipe open. Closing the pipe
// instead, as exec.Cmd.WaitDelay does, loses the last output if the reader is delayed.
func Drain(pipe *os.File) io.Reader { return &drainReader{pipe: pipe} }

type drainReader struct {
	pipe *os.File
	late int // bytes read after the deadline; limited, because a stray child may keep writing
}

func (r *drainReader) Read(b []byte) (int, error) {
	n, err := r.pipe.Read(b)
	if !errors.Is(err, os.ErrDeadlineExceeded) || r.late >= MaxPipeCapacity {
		return n, err
	}
	raw, err := r.pipe.SyscallConn()
	if err == nil { // a file that supports deadlines is non-blocking
		err = raw.Control(func(fd uintptr) { n, _ = syscall.Read(int(fd), b) })
	}
	if err != nil || n <= 0 {
		return 0, io.EOF
	}
	r.late += n
	return n, nil
}
