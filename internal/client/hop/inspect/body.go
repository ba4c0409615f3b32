// Package inspect reads the start of a few responses as they pass through a caller, and compares
// their shapes between versions. Only the changes leave the process.
package inspect

import (
	"bytes"
	"compress/gzip"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"

	"github.com/dodona-project/dodona/internal/evidence/shape"
)

// MaxPrefix is how many bytes of a response are read, before and after decompression.
const MaxPrefix = 64 << 10

// PreferGzip removes the other encodings from a request that accepts gzip, because a Body
// cannot read them.
func PreferGzip(request http.Header) {
	for item := range strings.SplitSeq(strings.ToLower(strings.Join(request["Accept-Encoding"], ",")), ",") {
		name, weight, weighted := strings.Cut(strings.ReplaceAll(item, " ", ""), ";q=")
		q, err := strconv.ParseFloat(weight, 64)
		acceptable := !weighted || err == nil && q > 0
		if name == "gzip" && acceptable {
			request.Set("Accept-Encoding", "gzip")
			return
		}
	}
}

// MediaType returns a response's media type in lower case.
func MediaType(resp *http.Response) string {
	mediaType, _, _ := strings.Cut(resp.Header.Get("Content-Type"), ";")
	return strings.ToLower(strings.TrimSpace(mediaType))
}

// HasShape reports whether a response is a success with a whole document.
func HasShape(resp *http.Response) bool {
	return resp.StatusCode/100 == 2 && resp.StatusCode != http.StatusPartialContent
}

// Body copies the start of a response as it passes by. It is safe for concurrent use.
type Body struct {
	mu       sync.Mutex
	readable bool
	gzipped  bool
	prefix   []byte
}

// Begin starts to copy a response, if it is a success that may be JSON.
func (b *Body) Begin(resp *http.Response) {
	encoding := strings.ToLower(resp.Header.Get("Content-Encoding"))
	b.mu.Lock()
	defer b.mu.Unlock()
	b.gzipped = encoding == "gzip"
	canDecode := b.gzipped || encoding == "" || encoding == "identity"
	b.readable = canDecode && HasShape(resp) && shape.MayBeJSON(MediaType(resp))
}

// Add takes the next part of the body.
func (b *Body) Add(p []byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.readable {
		b.prefix = append(b.prefix, p[:min(len(p), MaxPrefix-len(b.prefix))]...)
	}
}

var gzipReaders = sync.Pool{New: func() any { return new(gzip.Reader) }}

// Take ends the copying, and returns the decoded bytes. whole means that they are all that was added.
// b may be nil.
func (b *Body) Take() (prefix []byte, whole bool) {
	if b == nil {
		return nil, false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	prefix, whole = b.prefix, b.readable
	b.prefix, b.readable = nil, false
	if b.gzipped {
		reader := gzipReaders.Get().(*gzip.Reader)
		defer gzipReaders.Put(reader)
		err := reader.Reset(bytes.NewReader(prefix))
		if err != nil {
			return nil, false
		}
		prefix, err = io.ReadAll(io.LimitReader(reader, MaxPrefix))
		whole = err == nil
	}
	return prefix, whole && len(prefix) < MaxPrefix
}
