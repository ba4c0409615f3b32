package api_test

import (
	"context"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/dodona-project/dodona/host/api"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// pausedReads delays the result of each read outside an RPC. It sends a channel on
// paused and continues when that channel is closed.
type pausedReads struct {
	store.Store
	paused chan chan struct{}
}

func (s pausedReads) View(ctx context.Context, fn func(store.ReadTx) error) error {
	err := s.Store.View(ctx, fn)
	if _, inRPC := grpc.Method(ctx); !inRPC {
		resume := make(chan struct{})
		select {
		case s.paused <- resume:
		case <-ctx.Done():
		}
		select {
		case <-resume:
		case <-ctx.Done():
		}
	}
	return err
}

func TestOldSharingRuleDoesNotEndNewWatch(t *testing.T) {
	paused := make(chan chan struct{})
	e := newEdge(t, serving(func(o *api.Options) { o.ControlPlane.Store = pausedReads{o.ControlPlane.Store, paused} }))
	e.register(endpoint(nil))
	allow := func(consumer string) {
		t.Helper()
		_, err := e.client.SetSharedService(ctx(t), share(func(r *donav1.SetSharedServiceRequest) { r.Consumers = []string{consumer} }))
		fatal(t, err)
	}
	watch := func(caller string) donav1.ControlPlane_WatchConfigClient {
		t.Helper()
		w := e.watch(&donav1.WatchConfigRequest{Service: "web", CallerService: caller})
		next(t, w, endpoints(1))
		return w
	}
	initial := <-paused
	revoked := watch("mail")
	allow("shop")
	close(initial)

	stale := <-paused // has read the rule that allows only shop
	allow("pay")
	granted := watch("pay")
	close(stale)
	close(<-paused) // the stale rule has been enforced

	_, err := revoked.Recv()
	for err == nil {
		_, err = revoked.Recv()
	}
	refused(t, "the revoked caller", err, codes.PermissionDenied, "")
	_, err = e.client.SetFlag(ctx(t), flagRule(func(*donav1.FlagRule) {}))
	fatal(t, err)
	next(t, granted, func(f *donav1.ConfigSnapshot) bool { return len(f.Flags) == 1 })
}
