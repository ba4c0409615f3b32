package proxy

import "net/http"

// minHeaderBudget lets a few connections multiplex many ordinary requests.
const minHeaderBudget = 8 << 20

// overloaded counts a request as in flight until finish, and reports whether it exceeds a limit.
// The headers of HTTP/2 requests may use as much memory as those of HTTP/1.1 could, with its
// one request for each connection.
func (w *response) overloaded() bool {
	s := w.server
	if n := s.inFlight.Add(1); s.config.MaxRequests > 0 && n > s.config.MaxRequests {
		return true
	}
	if w.request.ProtoMajor != 2 {
		return false
	}
	w.headerBytes = headerSize(w.request)
	total := s.headerBytes.Add(w.headerBytes)
	return total > minHeaderBudget && total/maxHeaderBytes >= int64(s.config.MaxConnections)
}

func headerSize(r *http.Request) int64 {
	const fieldOverhead = 32 // as HTTP/2 counts it
	size := len(r.Method) + len(r.Host) + len(r.RequestURI)
	for name, values := range r.Header {
		for _, value := range values {
			size += len(name) + len(value) + fieldOverhead
		}
	}
	return int64(size)
}
