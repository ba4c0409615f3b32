package restrict

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"time"
)

// reportWait limits how long Start waits for a process that is suspended before it executes the program.
const reportWait = 10 * time.Second

// Start is cmd.Start for a program that is not restricted, but has hidden files. exe is a program
// that imports this package. It returns the same error as cmd.Start if the system cannot execute cmd.Path.
func (r Rules) Start(cmd *exec.Cmd, exe string) error {
	report, sink, err := os.Pipe()
	if err != nil {
		return err
	}
	defer func() { _ = report.Close() }()
	path, args, files := cmd.Path, cmd.Args, cmd.ExtraFiles
	r.Path, r.Report = path, firstExtraFD+len(files)
	cmd.Path, cmd.Args, cmd.ExtraFiles = exe, r.Args(args), append(files[:len(files):len(files)], sink)
	err = cmd.Start()
	cmd.Path, cmd.Args, cmd.ExtraFiles = path, args, files
	_ = sink.Close()
	if err != nil {
		return err
	}
	_ = report.SetReadDeadline(time.Now().Add(reportWait)) // pipes always support deadlines
	text, _ := io.ReadAll(report)                          // a successful exec closes it
	if len(text) == 0 {
		return nil
	}
	_ = cmd.Wait() // the report has the cause
	if errno, err := strconv.Atoi(string(text)); err == nil {
		return &fs.PathError{Op: "fork/exec", Path: path, Err: syscall.Errno(errno)}
	}
	return errors.New("cannot hide the host's files: " + string(text))
}

const firstExtraFD = 3

// An execError is the system's refusal to execute the program.
type execError struct {
	path string
	err  error
}

func (e *execError) Error() string { return "run " + e.path + ": " + e.err.Error() }
func (e *execError) Unwrap() error { return e.err }

// reportText is what Start reads: the number of an execError, or the text of another error.
func reportText(err error) string {
	_, isExec := errors.AsType[*execError](err)
	if errno, ok := errors.AsType[syscall.Errno](err); ok && isExec {
		return strconv.Itoa(int(errno))
	}
	return err.Error()
}
