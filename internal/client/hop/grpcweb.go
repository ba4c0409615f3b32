package hop

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/binary"
	"io"
	"net/http"
	"net/textproto"
)

// A gRPC-Web frame starts with one byte of flags and four of length.
const (
	frameHeaderLen = 5
	compressedFlag = 0x01
	trailerFlag    = 0x80
	maxWebTrailer  = 64 << 10 // the rest of a longer trailer frame is ignored
)

// webFrames finds the trailer frame in a gRPC-Web response body as the body passes by. It
// keeps no message data.
type webFrames struct {
	text    bool    // the body is base64, which may be padded after any write
	group   [4]byte // of base64 characters
	grouped int

	header  [frameHeaderLen]byte
	filled  int    // bytes of header
	left    uint32 // bytes of the current frame
	trailer []byte
	done    bool // the trailer frame is complete, or the body is invalid
}

// scan consumes the next part of the body and reports whether the response is complete.
func (w *webFrames) scan(p []byte) bool {
	if !w.text {
		w.scanFrames(p)
		return w.done
	}
	for _, c := range p {
		if c == '\r' || c == '\n' {
			continue
		}
		w.group[w.grouped] = c
		if w.grouped = (w.grouped + 1) % len(w.group); w.grouped == 0 {
			var decoded [3]byte
			n, err := base64.StdEncoding.Decode(decoded[:], w.group[:])
			w.done = w.done || err != nil
			w.scanFrames(decoded[:n])
		}
	}
	return w.done
}

func (w *webFrames) scanFrames(p []byte) {
	for len(p) > 0 && !w.done {
		if w.filled < frameHeaderLen {
			n := copy(w.header[w.filled:], p)
			if p, w.filled = p[n:], w.filled+n; w.filled < frameHeaderLen {
				return
			}
			w.left = binary.BigEndian.Uint32(w.header[1:])
		}
		n, isTrailer := int(min(uint64(w.left), uint64(len(p)))), w.header[0]&trailerFlag != 0
		if isTrailer {
			w.trailer = append(w.trailer, p[:min(n, maxWebTrailer-len(w.trailer))]...)
		}
		if p, w.left = p[n:], w.left-uint32(n); w.left == 0 {
			w.filled, w.done = 0, isTrailer
		}
	}
}

// fields parses the trailer frame. It fails if that is compressed, but not with gzip.
func (w *webFrames) fields() (_ http.Header, readable bool) {
	var r io.Reader = bytes.NewReader(w.trailer)
	if w.header[0] == trailerFlag|compressedFlag {
		unzipped, err := gzip.NewReader(r)
		if err != nil {
			return nil, false
		}
		r = io.LimitReader(unzipped, maxWebTrailer)
	}
	// The frame has no closing blank line, so the fields always come with an error.
	fields, _ := textproto.NewReader(bufio.NewReaderSize(r, 64)).ReadMIMEHeader()
	return http.Header(fields), true
}
