// Package accesslog writes one JSON line per request or tunnel. A slow or failing
// destination loses entries, which are counted, and never delays traffic.
package accesslog

import (
	"bytes"
	"encoding/json"
	"io"
	"log/slog"
	"os"
	"sync/atomic"
	"time"
)

const (
	queueSize  = 4096
	batchBytes = 32 << 10
	closeLimit = 5 * time.Second
)

// Entry describes a finished request. It omits paths and headers, which can hold secrets.
type Entry struct {
	Time       time.Time `json:"time"`
	ClientIP   string    `json:"client_ip"`
	Client     string    `json:"client,omitempty"`
	Session    string    `json:"session,omitempty"`
	Protocol   string    `json:"protocol"`
	Method     string    `json:"method,omitempty"`
	Target     string    `json:"target,omitempty"`
	Routing    string    `json:"routing,omitempty"`
	Proxy      string    `json:"proxy,omitempty"`
	Attempts   int       `json:"attempts"`
	Status     int       `json:"status"`
	Error      string    `json:"error,omitempty"`
	BytesUp    int64     `json:"bytes_up"`
	BytesDown  int64     `json:"bytes_down"`
	DurationMS float64   `json:"duration_ms"`
}

// Log is an open access log. Add is safe for concurrent use.
type Log struct {
	queue   chan *Entry
	done    chan struct{}
	dropped atomic.Int64
}

// Open appends to a file, or to standard output if name is "-".
func Open(name string, log *slog.Logger) (*Log, error) {
	file := os.Stdout
	if name != "-" {
		var err error
		if file, err = os.OpenFile(name, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600); err != nil {
			return nil, err
		}
	}
	l := &Log{queue: make(chan *Entry, queueSize), done: make(chan struct{})}
	go func() {
		defer close(l.done)
		l.write(file, log)
		if name != "-" {
			_ = file.Close()
		}
	}()
	return l, nil
}

// Add queues an entry without blocking.
func (l *Log) Add(e *Entry) {
	select {
	case l.queue <- e:
	default:
		l.dropped.Add(1)
	}
}

// Dropped counts the lost entries. A nil Log has none.
func (l *Log) Dropped() int64 {
	if l == nil {
		return 0
	}
	return l.dropped.Load()
}

// Close writes the queued entries. Add must not be called afterwards.
func (l *Log) Close() {
	close(l.queue)
	select {
	case <-l.done:
	case <-time.After(closeLimit):
	}
}

func (l *Log) write(to io.Writer, log *slog.Logger) {
	var batch bytes.Buffer
	encoder := json.NewEncoder(&batch)
	failing := false
	for e := range l.queue {
		_ = encoder.Encode(e) // every Entry can be encoded
		if len(l.queue) > 0 && batch.Len() < batchBytes {
			continue
		}
		n, err := to.Write(batch.Bytes())
		l.dropped.Add(int64(bytes.Count(batch.Bytes()[n:], []byte("\n"))))
		if err != nil && !failing {
			log.Warn("cannot write the access log", "error", err)
		}
		failing = err != nil
		batch.Reset()
	}
}
