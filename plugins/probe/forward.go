package probe

import (
	"context"

	"google.golang.org/protobuf/types/known/structpb"

	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// A CheckFunc has a plugin make one check.
type CheckFunc func(context.Context, *pluginv1.CheckRequest) (Observation, error)

// A Forwarder makes a check of an endpoint that a plugin cannot reach by itself. It passes check a
// request with another address.
type Forwarder func(ctx context.Context, config *structpb.Struct, req *pluginv1.CheckRequest, check CheckFunc) (Observation, error)

type forwarderKey struct{}

// WithForwarder makes [Facade.Check] use f, which may be nil.
func WithForwarder(ctx context.Context, f Forwarder) context.Context {
	return context.WithValue(ctx, forwarderKey{}, f)
}

// ForwarderOf returns what WithForwarder has set, or nil.
func ForwarderOf(ctx context.Context) Forwarder {
	f, _ := ctx.Value(forwarderKey{}).(Forwarder)
	return f
}
