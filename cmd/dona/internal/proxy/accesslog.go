package proxy

import (
	"cmp"
	"encoding/json"
	"time"
)

// accessEntry omits the query, the unit and most headers, which often contain secrets.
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

	ForwardedFor string `json:"forwarded_for,omitempty"`
	RequestID    string `json:"request_id,omitempty"`
}

func (s *Server) logAccess(w *response, elapsed time.Duration) {
	r, result := w.request, &w.result
	entry := accessEntry{
		Time: w.start.UTC(), Client: r.RemoteAddr, Protocol: r.Proto, Method: r.Method, Host: r.Host, Path: cmp.Or(r.URL.RawPath, r.URL.EscapedPath()),
		Status: w.status, GRPCStatus: w.grpcStatus(), Bytes: w.bytes, DurationMS: float64(elapsed.Microseconds()) / 1000,
		Service: result.Service, Variant: result.Endpoint.Variant, Endpoint: result.Endpoint.Address, Reason: result.Reason,
		ForwardedFor: s.forwardedClient(r), RequestID: r.Header.Get(requestIDHeader),
	}
	if result.Err != nil {
		entry.Error = result.Err.Error()
	}
	_ = json.NewEncoder(s.accessLog).Encode(&entry) // neither encoding nor the queue can fail
}
