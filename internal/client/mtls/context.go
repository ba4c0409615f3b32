package mtls

import (
	"context"

	"github.com/dodona-project/dodona/internal/routing/bucket"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

type callerKey struct{}

// Context returns the context of an admitted call's handler.
func (a Admission) Context(ctx context.Context) context.Context {
	if a.Unit != "" {
		request, _ := ctx.Value(bucket.RequestKey{}).(decide.Request)
		request.Unit = a.Unit
		ctx = context.WithValue(ctx, bucket.RequestKey{}, request)
	}
	return context.WithValue(ctx, callerKey{}, a.Caller)
}

// CallerFromContext returns the service or person that has made an admitted call, or "".
func CallerFromContext(ctx context.Context) string {
	caller, _ := ctx.Value(callerKey{}).(string)
	return caller
}
