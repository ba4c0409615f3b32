// Package oldtext derives typed causes and alerts from the sentences of hosts up to 0.8.0, which
// send and store no such fields. No other package may search a sentence to make a decision.
//
// The patterns describe released hosts, so they never follow a change of today's sentences, and a
// new cause needs none.
package oldtext

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Complete adds the typed fields to every status in a message from an older host. A current host
// never leaves a cause unspecified or an alarm untyped, so its messages remain unchanged.
func Complete(m proto.Message) {
	message := m.ProtoReflect()
	if !message.IsValid() || message.Descriptor().ParentFile().Package() != "dona.v1" {
		return
	}
	switch status := m.(type) {
	case *donav1.RolloutStatus:
		completeRollout(status)
		return
	case *donav1.VariantStatus:
		completeVariant(status)
		return
	case *donav1.HostStatus:
		completeHost(status)
		return
	}
	message.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		switch {
		case field.Message() == nil, field.IsMap():
		case field.IsList():
			for i := range value.List().Len() {
				Complete(value.List().Get(i).Message().Interface())
			}
		default:
			Complete(value.Message().Interface())
		}
		return true
	})
}

// Unary is a gRPC interceptor that completes a response.
func Unary(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	return completeIfReceived(reply, invoke(ctx, method, request, reply, conn, options...))
}

// Stream is a gRPC interceptor that completes each response of a stream.
func Stream(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := open(ctx, desc, conn, method, options...)
	if err != nil {
		return nil, err
	}
	return completingStream{stream}, nil
}

type completingStream struct{ grpc.ClientStream }

func (s completingStream) RecvMsg(reply any) error {
	return completeIfReceived(reply, s.ClientStream.RecvMsg(reply))
}

func completeIfReceived(reply any, err error) error {
	if m, isMessage := reply.(proto.Message); isMessage && err == nil {
		Complete(m)
	}
	return err
}
