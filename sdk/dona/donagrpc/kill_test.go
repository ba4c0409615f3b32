package donagrpc_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/stats"

	"github.com/dodona-project/dodona/internal/testing/donatest"
)

// killer stops servers during first attempts, but never during a retry. grpc-go repeats a
// stream whose connection closed before it was written only on a call's first attempt. If that
// happens to a retry, the call fails whatever the balancer and the retry policy do.
type killer struct {
	retries sync.RWMutex // each retry in flight holds the read lock

	mu          sync.Mutex
	connections map[string]int // open connections by server address
}

type (
	attemptsKey struct{}
	retryKey    struct{}
	addressKey  struct{}
)

// observe returns the options that connect the killer to a client.
func (k *killer) observe() []grpc.DialOption {
	countAttempts := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		return invoke(context.WithValue(ctx, attemptsKey{}, new(atomic.Int32)), method, req, reply, cc, opts...)
	}
	return []grpc.DialOption{grpc.WithChainUnaryInterceptor(countAttempts), grpc.WithStatsHandler(k)}
}

// kill stops a server abruptly, and delays retries until the client has seen its connection close.
func (k *killer) kill(t *testing.T, i *instance) {
	k.retries.Lock()
	defer k.retries.Unlock()
	i.server.Stop()
	donatest.Until(t, "the client sees the connection close", func() bool {
		k.mu.Lock()
		defer k.mu.Unlock()
		return k.connections[i.address] == 0
	})
}

func (k *killer) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context {
	if ctx.Value(attemptsKey{}).(*atomic.Int32).Add(1) == 1 {
		return ctx
	}
	k.retries.RLock()
	return context.WithValue(ctx, retryKey{}, true)
}

func (k *killer) HandleRPC(ctx context.Context, event stats.RPCStats) {
	_, ended := event.(*stats.End)
	if ended && ctx.Value(retryKey{}) != nil {
		k.retries.RUnlock()
	}
}

func (k *killer) TagConn(ctx context.Context, info *stats.ConnTagInfo) context.Context {
	return context.WithValue(ctx, addressKey{}, info.RemoteAddr.String())
}

func (k *killer) HandleConn(ctx context.Context, event stats.ConnStats) {
	address := ctx.Value(addressKey{}).(string)
	k.mu.Lock()
	defer k.mu.Unlock()
	switch event.(type) {
	case *stats.ConnBegin:
		k.connections[address]++
	case *stats.ConnEnd:
		k.connections[address]--
	}
}
