package client

import (
	"context"

	"github.com/dodona-project/dodona/internal/routing/bucket"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// NewContext implements dona.NewContext, which documents it.
func NewContext(ctx context.Context, req decide.Request) context.Context {
	return context.WithValue(ctx, bucket.RequestKey{}, req)
}

// FromContext returns the request that ctx carries, or an empty one.
func FromContext(ctx context.Context) decide.Request {
	req, _ := ctx.Value(bucket.RequestKey{}).(decide.Request)
	return req
}
