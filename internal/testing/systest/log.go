package systest

import (
	"bytes"
	"errors"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Log copies a process's output from a named pipe to a file, as a log shipper
// does. Unlike an anonymous pipe, a named one can be closed and opened again.
type Log struct {
	pipe   string
	file   *os.File
	output int // blocking write end, duplicated for each start

	mu     sync.Mutex
	reader *os.File      // nil while closed
	copied chan struct{} // closed when copying has stopped
}

func newLog(pipe, path string) (l *Log, err error) {
	l = &Log{pipe: pipe}
	if err := unix.Mkfifo(pipe, 0o600); err != nil {
		return nil, err
	}
	if l.file, err = os.Create(path); err != nil {
		return nil, err
	}
	if l.reader, err = os.OpenFile(pipe, os.O_RDWR, 0); err != nil {
		return nil, err
	}
	if l.output, err = unix.Open(pipe, unix.O_WRONLY|unix.O_CLOEXEC, 0); err != nil {
		return nil, err
	}
	l.startCopying()
	return l, nil
}

func (l *Log) writer() (*os.File, error) {
	fd, err := unix.FcntlInt(uintptr(l.output), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), l.pipe), nil
}

func (l *Log) startCopying() {
	reader, copied := l.reader, make(chan struct{})
	l.copied = copied
	_ = reader.SetReadDeadline(time.Time{})
	go func() {
		defer close(copied)
		buffer := make([]byte, 16<<10)
		for {
			n, err := reader.Read(buffer)
			if err != nil {
				return
			}
			_, _ = l.file.Write(bytes.ReplaceAll(buffer[:n], []byte{0}, nil)) // without Stall's padding
		}
	}()
}

func (l *Log) stopCopying() {
	if l.reader != nil {
		_ = l.reader.SetReadDeadline(time.Now())
	}
	<-l.copied
}

// Stall stops reading and fills the pipe, so that the next write blocks.
func (l *Log) Stall() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopCopying()
	fd, err := unix.Open(l.pipe, unix.O_WRONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(fd) }()
	for padding := make([]byte, 4096); len(padding) > 0; {
		if _, err := unix.Write(fd, padding); errors.Is(err, unix.EAGAIN) {
			padding = padding[:len(padding)/2]
		} else if err != nil {
			return err
		}
	}
	return nil
}

// Close closes the read end, so that the next write raises SIGPIPE.
func (l *Log) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.reader == nil {
		return nil
	}
	l.stopCopying()
	err := l.reader.Close()
	l.reader = nil
	return err
}

// Resume undoes Stall and Close.
func (l *Log) Resume() (err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopCopying()
	if l.reader == nil {
		if l.reader, err = os.OpenFile(l.pipe, os.O_RDWR, 0); err != nil {
			return err
		}
	}
	l.startCopying()
	return nil
}

func (l *Log) release() {
	_ = l.Close()
	_ = unix.Close(l.output)
	_ = l.file.Close()
	_ = os.Remove(l.pipe) // a named pipe would block grep -r in a kept directory
}
