package logqueue

import (
	"io"
	"log/slog"
	"time"
)

const accessLogInterval = 20 * time.Millisecond

// AccessLog returns a queue for one line per request, and reports its failures to log.
func AccessLog(out io.Writer, log *slog.Logger) *Queue {
	return New(out, Options{
		Interval: accessLogInterval,
		Failed:   func(err error) { log.Warn("cannot write the access log", "error", err) },
	})
}
