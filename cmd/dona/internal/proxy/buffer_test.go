package proxy

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"testing/iotest"
)

func TestBufferLimits(t *testing.T) {
	const size = 3 * bufferBlock
	stalled := io.MultiReader(strings.NewReader("x"), iotest.ErrReader(os.ErrDeadlineExceeded))
	for name, c := range map[string]struct {
		limit, others, announced int64
		body                     io.Reader
		status                   int
		mostReserved             int64
	}{
		"fits":             {size, minBufferTotal - size - 1, size, nil, http.StatusOK, size + 1},
		"total reached":    {size, minBufferTotal - bufferBlock, size, nil, http.StatusServiceUnavailable, 2 * bufferBlock},
		"large limit":      {minBufferTotal, 3 * minBufferTotal, size, nil, http.StatusOK, size + 1},
		"announced only":   {minBufferTotal, 0, minBufferTotal, stalled, http.StatusRequestTimeout, bufferBlock},
		"chunked too long": {size - 1, 0, -1, nil, http.StatusRequestEntityTooLarge, size},
	} {
		if c.body == nil {
			c.body = strings.NewReader(strings.Repeat("x", size))
		}
		b, recorder, r := &bodyBuffers{limit: c.limit}, httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", c.body)
		r.ContentLength = c.announced
		b.total.Store(c.others)
		reserved, ok := b.fill(&response{ResponseWriter: recorder, server: &Server{}, request: r}, r)
		b.release(reserved)
		if recorder.Code != c.status || ok != (c.status == http.StatusOK) || reserved > c.mostReserved || b.total.Load() != c.others {
			t.Errorf("%s: status %d, ok %t, %d bytes reserved, %d not released", name, recorder.Code, ok, reserved, b.total.Load()-c.others)
		}
	}
}
