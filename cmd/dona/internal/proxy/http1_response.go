package proxy

import (
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/dodona-project/dodona/cmd/internal/wire"
)

// http1Response is the http.ResponseWriter of an http1Conn. It sends a response that fits
// its buffer in one write. It does not sniff a content type or compute a length.
type http1Response struct {
	conn    net.Conn
	request *http.Request
	writer  wire.Writer
	header  http.Header
	record  response // storage for the handler

	started bool
	left    int64 // of the body, or wire.Chunked
	last    bool  // the connection closes after this response
	err     error
}

func (w *http1Response) Header() http.Header { return w.header }

func (w *http1Response) SetReadDeadline(t time.Time) error { return w.conn.SetReadDeadline(t) }

func (w *http1Response) WriteHeader(status int) {
	if w.started {
		return
	}
	w.started = status >= http.StatusOK
	w.writer.Append(func(to []byte) []byte {
		to = strconv.AppendInt(append(to, "HTTP/1.1 "...), int64(status), 10)
		to = append(append(append(to, ' '), http.StatusText(status)...), "\r\n"...)
		if to = wire.AppendHeader(to, w.header); w.started {
			to = w.appendFraming(to, status)
		}
		return append(to, "\r\n"...)
	})
	if !w.started && w.err == nil {
		w.err = w.writer.Flush()
	}
}

// appendFraming decides how the body and the connection end.
func (w *http1Response) appendFraming(to []byte, status int) []byte {
	if _, dated := w.header["Date"]; !dated {
		to = append(time.Now().UTC().AppendFormat(append(to, "Date: "...), http.TimeFormat), "\r\n"...)
	}
	if w.last = slices.Contains(w.header["Connection"], "close"); !w.last && w.request.Close {
		w.last, to = true, append(to, "Connection: close\r\n"...)
	}
	if w.left = 0; status == http.StatusNoContent || status == http.StatusNotModified {
		return to
	}
	length := int64(wire.Chunked)
	if values := w.header["Content-Length"]; len(values) > 0 {
		if n, err := strconv.ParseInt(values[0], 10, 64); err == nil && n >= 0 {
			length, to = n, append(strconv.AppendInt(append(to, "Content-Length: "...), n, 10), "\r\n"...)
		}
	}
	if w.request.Method != http.MethodHead {
		if w.left = length; length == wire.Chunked {
			to = append(to, "Transfer-Encoding: chunked\r\n"...)
		}
	}
	return to
}

func (w *http1Response) Write(p []byte) (int, error) {
	switch w.WriteHeader(http.StatusOK); {
	case w.err != nil:
	case len(p) == 0, w.request.Method == http.MethodHead:
	case w.left == wire.Chunked:
		w.writer.Append(func(to []byte) []byte { return append(strconv.AppendInt(to, int64(len(p)), 16), "\r\n"...) })
		if w.err = w.writer.Put(p); w.err == nil {
			w.err = w.writer.Put([]byte("\r\n"))
		}
	case int64(len(p)) > w.left:
		return 0, http.ErrContentLength
	default:
		w.left -= int64(len(p))
		w.err = w.writer.Put(p)
	}
	if w.err != nil {
		return 0, w.err
	}
	return len(p), nil
}

func (w *http1Response) FlushError() error {
	if w.WriteHeader(http.StatusOK); w.err == nil {
		w.err = w.writer.Flush()
	}
	w.writer.Release()
	return w.err
}

// finish ends the response and reports whether another may follow.
func (w *http1Response) finish() bool {
	if w.WriteHeader(http.StatusOK); w.left == wire.Chunked {
		w.writer.Append(func(to []byte) []byte {
			return append(wire.AppendHeader(append(to, "0\r\n"...), w.trailers()), "\r\n"...)
		})
	}
	reusable := w.FlushError() == nil && !w.last && w.left <= 0
	w.started = false
	clear(w.header)
	return reusable
}

// trailers returns the headers that have http.TrailerPrefix or are listed in Trailer.
func (w *http1Response) trailers() http.Header {
	trailers := http.Header{}
	for key, values := range w.header {
		name, late := strings.CutPrefix(key, http.TrailerPrefix)
		if late || httpguts.HeaderValuesContainsToken(w.header["Trailer"], name) {
			trailers[name] = values
		}
	}
	return trailers
}
