package wire

import (
	"bytes"
	"io"
	"net/http"
)

// Body reads the content of one message, without its framing.
type Body struct {
	// Trailer holds the trailers once Read has returned io.EOF; nil if there are none.
	Trailer http.Header

	r       *Reader
	length  int64
	left    int64 // of the body or the current chunk
	started bool  // a chunk size has been read
	err     error
}

// Reset prepares for the body that follows the head just read from r. length is a byte
// count, Chunked or UntilClose.
func (b *Body) Reset(r *Reader, length int64) {
	*b = Body{r: r, length: length, left: max(length, 0)}
	switch length {
	case 0:
		b.err = io.EOF
	case UntilClose:
		b.left = 1<<63 - 1
	}
}

// Read returns io.EOF together with the last bytes if the end is already known. Any
// other error is a *Broken. After an error, it does not use the Reader again.
func (b *Body) Read(p []byte) (n int, err error) {
	if b.err == nil && b.left == 0 {
		b.err = b.nextChunk()
	}
	if b.err != nil || len(p) == 0 {
		return 0, b.err
	}
	n, err = b.r.Read(p[:min(int64(len(p)), b.left)])
	switch b.left -= int64(n); {
	case b.left == 0 && b.length >= 0, err == io.EOF && b.length == UntilClose: //nolint:errorlint // as io.Reader specifies
		b.err = io.EOF
	case err != nil:
		b.err = reading(err)
	case b.left == 0 && bytes.HasPrefix(b.r.Buffered(), []byte("\r\n0\r\n\r\n")):
		b.err = b.nextChunk()
	}
	return n, b.err
}

func (b *Body) nextChunk() (err error) {
	var none Writer
	if b.started {
		if _, err := nextLine(&none, b.r, 0); err != nil {
			return err
		}
	}
	b.started = true
	if b.left, err = nextChunkSize(&none, b.r, true); err != nil || b.left > 0 {
		return err
	}
	err = readTrailers(&none, b.r, func(f field) {
		if b.Trailer == nil {
			b.Trailer = http.Header{}
		}
		b.Trailer.Add(string(f.name), string(f.value))
	})
	if err != nil {
		return err
	}
	return io.EOF
}
