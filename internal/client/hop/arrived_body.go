package hop

import "io"

// An ArrivedBody is a small request body that a server has received together with its head. Nothing can
// delay or break it, so it is not tracked as an upload, and a transport can send it without a goroutine.
type ArrivedBody struct {
	data []byte
	read int
}

// NewArrivedBody keeps data, which must not change.
func NewArrivedBody(data []byte) *ArrivedBody { return &ArrivedBody{data: data} }

// Arrived returns the content of an unread [ArrivedBody] that has its request's length, or nil. A transport
// that uses the request after RoundTrip has returned must have called Done on its context.
func Arrived(body io.Reader, length int64) []byte {
	b, ok := body.(*ArrivedBody)
	if !ok || b.read > 0 || int64(len(b.data)) != length {
		return nil
	}
	return b.data
}

func (b *ArrivedBody) Read(p []byte) (int, error) {
	n := copy(p, b.data[b.read:])
	b.read += n
	if b.read == len(b.data) {
		return n, io.EOF
	}
	return n, nil
}

// Close does nothing.
func (*ArrivedBody) Close() error { return nil }
