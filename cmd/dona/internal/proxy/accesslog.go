package proxy

import (
	"bytes"
	"encoding/json"
	"io"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

const (
	logBuffer   = 4 << 20 // bytes waiting to be written
	logInterval = 100 * time.Millisecond
)

// accessEntry omits the query, headers and unit, which often contain secrets.
type accessEntry struct {
	Time       time.Time `json:"time"`
	Client     string    `json:"client"`
	Protocol   string    `json:"protocol"`
	Method     string    `json:"method"`
	Host       string    `json:"host"`
	Path       string    `json:"path"`
	Status     int       `json:"status"`
	GRPCStatus string    `json:"grpc_status,omitempty"`
	Bytes      int64     `json:"bytes"`
	DurationMS float64   `json:"duration_ms"`
	Service    string    `json:"service,omitempty"`
	Variant    string    `json:"variant,omitempty"`
	Endpoint   string    `json:"endpoint,omitempty"`
	Reason     string    `json:"reason,omitempty"`
	Error      string    `json:"error,omitempty"`
}

// accessLog writes JSON lines in the background, so that a blocked output loses
// lines instead of stalling requests.
type accessLog struct {
	out        io.Writer
	dropped    prometheus.Counter
	warn       func(string, ...any)
	stop, done chan struct{}

	mu      sync.Mutex
	pending []byte
}

func newAccessLog(out io.Writer, dropped prometheus.Counter, warn func(string, ...any)) *accessLog {
	l := &accessLog{out: out, dropped: dropped, warn: warn, stop: make(chan struct{}), done: make(chan struct{})}
	go l.run()
	return l
}

func (l *accessLog) add(w *response, elapsed time.Duration) {
	r, result := w.request, &w.result
	entry := accessEntry{
		Time: w.start.UTC(), Client: r.RemoteAddr, Protocol: r.Proto, Method: r.Method, Host: r.Host, Path: r.URL.EscapedPath(),
		Status: w.status, GRPCStatus: w.grpcStatus(), Bytes: w.bytes, DurationMS: float64(elapsed.Microseconds()) / 1000,
		Service: result.Service, Variant: result.Endpoint.Variant, Endpoint: result.Endpoint.Address, Reason: result.Reason,
	}
	if result.Err != nil {
		entry.Error = result.Err.Error()
	}
	line, err := json.Marshal(&entry)
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil || len(l.pending)+len(line) >= logBuffer {
		l.dropped.Inc()
		return
	}
	l.pending = append(append(l.pending, line...), '\n')
}

func (l *accessLog) run() {
	defer close(l.done)
	tick := time.NewTicker(logInterval)
	defer tick.Stop()
	var batch []byte
	for last := false; !last; {
		select {
		case <-tick.C:
		case <-l.stop:
			last = true
		}
		l.mu.Lock()
		batch, l.pending = l.pending, batch[:0]
		l.mu.Unlock()
		if len(batch) == 0 {
			continue
		}
		if n, err := l.out.Write(batch); err != nil {
			l.dropped.Add(float64(bytes.Count(batch[n:], []byte("\n"))))
			l.warn("could not write the access log", "error", err)
		}
	}
}

// close writes the pending lines, unless the output is blocked.
func (l *accessLog) close() {
	close(l.stop)
	select {
	case <-l.done:
	case <-time.After(abortWait):
	}
}
