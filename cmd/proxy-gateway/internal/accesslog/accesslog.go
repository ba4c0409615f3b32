// Package accesslog writes one JSON line per request or tunnel for package forward. A slow or
// failing destination loses entries, which are counted, and never delays traffic.
package accesslog

import (
	"encoding/json"
	"log/slog"
	"os"
	"time"

	"github.com/dodona-project/dodona/internal/process/logqueue"
)

// Result is how a request ended. The metrics and the hosts' totals use the same names.
type Result string

// The results of a request.
const (
	Served   Result = "served"
	Rejected Result = "rejected" // the client made a mistake, or left
	Refused  Result = "refused"  // the site refused the request, or is down
	Failed   Result = "failed"   // the pool could not serve it

	NoRequest Result = "" // a login challenge, or an accepted ban report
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
	Result     Result    `json:"result"`
	Error      string    `json:"error,omitempty"`
	BytesUp    int64     `json:"bytes_up"`
	BytesDown  int64     `json:"bytes_down"`
	DurationMS float64   `json:"duration_ms"`
}

// Log is an open access log. Add is safe for concurrent use.
type Log struct {
	file  *os.File
	queue *logqueue.Queue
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
	return &Log{file, logqueue.AccessLog(file, log)}, nil
}

// Add queues an entry without blocking. It omits what is no request, as the totals do.
func (l *Log) Add(e *Entry) {
	if e.Result == NoRequest {
		return
	}
	_ = json.NewEncoder(l.queue).Encode(e) // neither encoding nor the queue can fail
}

// Dropped counts the lost entries. A nil Log has none.
func (l *Log) Dropped() int64 {
	if l == nil {
		return 0
	}
	return l.queue.Dropped()
}

// Close writes the queued entries.
func (l *Log) Close() {
	l.queue.Close()
	if l.file != os.Stdout {
		_ = l.file.Close()
	}
}
