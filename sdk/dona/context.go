package dona

import (
	"context"

	"github.com/dodona-project/dodona/internal/routing/bucket"
)

// NewContext returns a context that carries req. [Client.Transport] and package donagrpc use it
// to route the calls made with that context. Do not modify req's slices afterwards.
func NewContext(ctx context.Context, req Request) context.Context {
	return context.WithValue(ctx, bucket.RequestKey{}, req)
}

// FromContext returns the request that ctx carries, or an empty one.
func FromContext(ctx context.Context) Request {
	req, _ := ctx.Value(bucket.RequestKey{}).(Request)
	return req
}
