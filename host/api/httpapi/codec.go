package httpapi

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/api/rpcstatus"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/snapshot"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const maxJSONDepth = 64

// rawRequest is a message that is decoded only after its call is admitted.
type rawRequest struct {
	data []byte
	json bool
}

// decode rejects unknown JSON fields: a misspelled threshold must not start a rollout
// without it.
func (r *rawRequest) decode(message any) error {
	m := message.(proto.Message)
	if !r.json {
		return rpcstatus.ParseError(proto.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(r.data, m))
	}
	data := bytes.TrimPrefix(r.data, []byte("\uFEFF"))
	switch {
	case len(data) == 0:
		return nil
	case bytes.HasPrefix(data, []byte{0xFF, 0xFE}), bytes.HasPrefix(data, []byte{0xFE, 0xFF}):
		return refusal.New(refusal.Invalid, "invalid JSON: the body is UTF-16; send UTF-8")
	}
	err := protojson.UnmarshalOptions{RecursionLimit: maxJSONDepth}.Unmarshal(data, m)
	if err == nil {
		return nil
	}
	cause := strings.TrimSpace(strings.TrimPrefix(err.Error(), "proto:"))
	if cause == "exceeded max recursion depth" {
		return refusal.New(refusal.Invalid, "invalid JSON: nested more than %d levels deep", maxJSONDepth)
	}
	return refusal.New(refusal.Invalid, "invalid JSON for %s: %.128s", m.ProtoReflect().Descriptor().Name(), cause)
}

// response is a proto.Message, or a frame of WatchConfig.
type response struct{ message any }

// MarshalJSON uses the field names of the .proto files, like dona --json.
func (r *response) MarshalJSON() ([]byte, error) {
	m, _ := r.message.(proto.Message)
	if frame, ok := r.message.(snapshot.Encoded); ok {
		m = &donav1.ConfigSnapshot{}
		if err := proto.Unmarshal(frame.EncodedMessage(), m); err != nil {
			return nil, err
		}
	}
	return protojson.MarshalOptions{UseProtoNames: true}.Marshal(m)
}

// codec is the connect.Codec of that name, for rawRequest and response.
type codec string

func (c codec) Name() string { return string(c) }

func (c codec) UnmarshalRead(_ context.Context, src io.Reader, v any) error {
	data, err := io.ReadAll(src)
	*v.(*rawRequest) = rawRequest{data: data, json: c != "proto"}
	return err
}

func (c codec) MarshalWrite(_ context.Context, dst io.Writer, v any) error {
	data, err := c.marshal(v)
	if err != nil {
		return err
	}
	_, err = dst.Write(data)
	return err
}

func (c codec) marshal(v any) ([]byte, error) {
	if c != "proto" {
		return json.Marshal(v)
	}
	if reply, ok := v.(*response); ok { // otherwise it is the status of a gRPC error
		v = reply.message
	}
	if frame, ok := v.(snapshot.Encoded); ok {
		return frame.EncodedMessage(), nil
	}
	return proto.Marshal(v.(proto.Message))
}
