package proxy

import (
	"net/http"
	"slices"
	"strconv"
	"time"
)

const (
	minCompressedBody = 512
	maxCollectedBody  = 2 << 20
	maxCollectedTotal = 16 << 20              // of all responses, until their clients have received them
	maxCollectTime    = 25 * time.Millisecond // for a body that keeps arriving; the ingress flushes one that pauses
	maxClientWrite    = 32 << 10              // ClientTimeout applies to each write
)

// compressor encodes the body of one response, after the ingress has observed the original.
//
// A body of known length that arrives promptly is collected and compressed in one step, which is
// cheapest and gives it a Content-Length. Any other is compressed as it arrives. That always uses
// gzip, because a zstd stream would occupy an encoder for as long as its client takes.
//
// gzhttp is about as fast, but every open response keeps an encoder, so slow clients take several
// times the memory. It also picks the encoding before it knows whether the body is a stream.
type compressor struct {
	response *response
	accepted codings
	length   int64 // of the original body; -1 = unknown

	collected *[]byte // the headers are unsent while this is set
	deadline  time.Time
	reserved  int64 // counted in Server.collectedBytes

	stream *gzipStream // nil unless a compressed stream is open
	err    error
}

// newCompressor adjusts the headers of a final response, and returns nil if its body stays as it is.
func newCompressor(w *response) *compressor {
	h := w.Header()
	class := classOf(h.Get("Content-Type"))
	if w.status == http.StatusNotModified { // it usually has no media type
		confirmTag(w.request.Header, h)
		if len(h["Vary"]) > 0 { // otherwise it would replace the stored header, which may name more
			varyByEncoding(h)
		}
		delete(h, "Accept-Ranges") // it would replace that of a stored compressed response
		return nil
	}
	if class == otherContent || !mayTransform(h) {
		return nil
	}
	varyByEncoding(h)
	switch w.status {
	case http.StatusNoContent, http.StatusResetContent, http.StatusPartialContent:
		return nil
	}
	length, err := strconv.ParseInt(h.Get("Content-Length"), 10, 64)
	if err != nil {
		length = -1
	} else if length < minCompressedBody {
		return nil
	}
	accepted := negotiate(w.request, class)
	if accepted == (codings{}) {
		return nil
	}
	return &compressor{response: w, accepted: accepted, length: length}
}

// begin starts to collect the body, or else sends the headers.
func (c *compressor) begin() {
	if 0 < c.length && c.length <= maxCollectedBody {
		c.reserved = c.length
		if c.response.server.collectedBytes.Add(c.reserved) <= maxCollectedTotal {
			c.collected = borrowBuffer(int(c.length))
			c.deadline = time.Now().Add(maxCollectTime)
			return
		}
		c.release()
	}
	c.openStream()
}

// release returns the response's share of maxCollectedTotal.
func (c *compressor) release() {
	c.response.server.collectedBytes.Add(-c.reserved)
	c.reserved = 0
}

func (c *compressor) Write(p []byte) (int, error) {
	if c.collected == nil {
		c.sendPart(p, false)
	} else {
		c.collect(p)
	}
	if c.err != nil {
		return 0, c.err
	}
	return len(p), nil
}

func (c *compressor) collect(p []byte) {
	*c.collected = append(*c.collected, p...)
	if int64(len(*c.collected)) == c.length {
		c.sendWhole()
	} else if time.Now().After(c.deadline) {
		c.stopCollecting()
	}
}

func (c *compressor) sendWhole() {
	output := borrowBuffer(len(*c.collected) / 2)
	defer returnBuffer(output)
	if c.accepted.zstd {
		c.setEncoding("zstd")
		*output, c.err = appendZstd(*output, *c.collected)
	} else {
		c.setEncoding("gzip")
		*output, c.err = new(gzipStream).appendPart(*output, *c.collected, true)
	}
	returnBuffer(c.collected)
	c.collected = nil
	c.response.Header().Set("Content-Length", strconv.Itoa(len(*output)))
	c.response.ResponseWriter.WriteHeader(c.response.status)
	c.send(*output)
}

// stopCollecting sends what has been collected, if anything, as the start of a stream.
func (c *compressor) stopCollecting() {
	if c.collected == nil {
		return
	}
	c.openStream()
	for part := range slices.Chunk(*c.collected, maxClientWrite) {
		c.sendPart(part, false)
	}
	returnBuffer(c.collected)
	c.collected = nil
	c.release()
}

func (c *compressor) openStream() {
	if c.accepted.gzip {
		c.setEncoding("gzip")
		c.stream = new(gzipStream)
	}
	c.response.ResponseWriter.WriteHeader(c.response.status)
}

func (c *compressor) setEncoding(coding string) {
	h := c.response.Header()
	h.Set("Content-Encoding", coding)
	h.Set("Accept-Ranges", "none") // the endpoint's ranges cannot resume this body
	delete(h, "Content-Length")
	if tag := h.Get("Etag"); tag != "" {
		h.Set("Etag", weakenTag(tag))
	}
}

func (c *compressor) sendPart(part []byte, last bool) {
	if c.err != nil {
		return
	}
	if c.stream == nil {
		c.send(part)
		return
	}
	output := borrowBuffer(len(part) / 2)
	defer returnBuffer(output)
	*output, c.err = c.stream.appendPart(*output, part, last)
	c.send(*output)
}

func (c *compressor) send(p []byte) {
	for part := range slices.Chunk(p, maxClientWrite) {
		if c.err == nil {
			_, c.err = c.response.send(part)
		}
	}
}

// end completes the body. It must not be called for a truncated one, which would then look valid.
func (c *compressor) end() error {
	c.stopCollecting()
	c.sendPart(nil, true)
	if h := c.response.Header(); len(h["Content-Encoding"]) > 0 {
		for _, name := range integrityFields { // in trailers that were not announced
			delete(h, http.TrailerPrefix+name)
		}
	}
	return c.err
}
