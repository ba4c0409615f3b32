package admission

import (
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/api/rpcstatus"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// requestCodec decodes gRPC requests. It discards unknown fields, so that they are never
// stored, compared or forwarded to clients.
//
// A malformed message must fail with INVALID_ARGUMENT, but gRPC reports a codec error as
// INTERNAL from within RecvMsg, where no interceptor can change it. The codec therefore
// only records the error, and the interceptor checks it once the caller and method are
// known. The wire size is recorded too, because discarding fields shrinks the message.
type requestCodec struct {
	encoding.CodecV2
	results *sync.Map // message -> decodeResult, from Unmarshal until take
}

// decodeResult is recorded only for a message that is malformed or may be too large.
type decodeResult struct {
	bytes int // on the wire, uncompressed
	err   error
}

func (c requestCodec) Unmarshal(data mem.BufferSlice, v any) error {
	r := decodeResult{bytes: data.Len()}
	if m, ok := v.(proto.Message); ok {
		buf := data.MaterializeToBuffer(mem.DefaultBufferPool())
		r.err = proto.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(buf.ReadOnlyData(), m)
		buf.Free()
	} else {
		r.err = c.CodecV2.Unmarshal(data, v)
	}
	_, lowerLimit := v.(*donav1.IssueSvidRequest) // the only gRPC request with a limit below SmallMessage
	if r.err != nil || r.bytes > SmallMessage || lowerLimit && r.bytes > IdentityMessage {
		c.results.Store(v, r)
	}
	return nil
}

// take removes and returns the result for the message v.
func (c requestCodec) take(v any) decodeResult {
	found, ok := c.results.LoadAndDelete(v)
	if !ok {
		return decodeResult{}
	}
	return found.(decodeResult)
}

// check returns an error if the message was too large or malformed.
func (r decodeResult) check(maxBytes int) error {
	if r.bytes > maxBytes {
		return status.Errorf(codes.ResourceExhausted, "the message is too large: %d bytes, maximum %d", r.bytes, maxBytes)
	}
	return rpcstatus.ParseError(r.err)
}
