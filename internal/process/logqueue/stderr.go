package logqueue

import (
	"io"
	"log"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"

	"google.golang.org/grpc/grpclog"
)

var (
	stderr atomic.Pointer[Queue]
	warn   atomic.Pointer[func(message string, args ...any)]
)

// Stderr returns the queue for out, the process's standard error. It redirects the loggers of
// the standard library and gRPC to it, and keeps a closed pipe from killing the process.
// Call it once, before using gRPC, and close the queue before exiting.
func Stderr(out io.Writer) *Queue {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // child processes would inherit signal.Ignore
	q := New(out, Options{Recovered: func(dropped int64) {
		if warn := warn.Load(); warn != nil {
			(*warn)("log lines were dropped because standard error was blocked or failed", "lines", dropped)
		}
	}})
	stderr.Store(q)
	log.SetOutput(q)
	if os.Getenv("GRPC_GO_LOG_SEVERITY_LEVEL") == "" {
		grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, q))
	}
	return q
}

// ReportDrops sets the logger method that reports lost lines, in the program's log
// format, once standard error works again.
func ReportDrops(logger func(message string, args ...any)) { warn.Store(&logger) }

// Run calls a program's main function with the queue of Stderr and returns its exit code.
func Run(main func(stderr io.Writer) int) int {
	q := Stderr(os.Stderr)
	defer q.Close()
	return main(q)
}

// StderrDropped returns the number of lines that the queue of Stderr has lost.
func StderrDropped() int64 { return stderr.Load().Dropped() }
