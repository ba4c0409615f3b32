package api_test

import (
	"context"
	"sync/atomic"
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

// sharingEdge is a host whose background reads of the sharing rules the test controls.
type sharingEdge struct {
	*edge
	paused chan chan struct{}
	outage atomic.Bool
}

func newSharingEdge(t *testing.T) *sharingEdge {
	e := &sharingEdge{paused: make(chan chan struct{})}
	e.edge = newEdge(t, serving(func(o *api.Options) {
		o.ControlPlane.Store = pausedReads{blind{o.ControlPlane.Store, &e.outage}, e.paused}
	}))
	e.register(endpoint(nil))
	return e
}

func (e *sharingEdge) allow(consumer string) {
	e.t.Helper()
	_, err := e.client.SetSharedService(ctx(e.t), share(func(r *donav1.SetSharedServiceRequest) { r.Consumers = []string{consumer} }))
	fatal(e.t, err)
}

func (e *sharingEdge) admitted(caller string) donav1.ControlPlane_WatchConfigClient {
	e.t.Helper()
	w := e.watch(&donav1.WatchConfigRequest{Service: "web", CallerService: caller})
	next(e.t, w, endpoints(1))
	return w
}

func TestOldSharingRuleDoesNotEndNewWatch(t *testing.T) {
	e := newSharingEdge(t)
	initial := <-e.paused
	revoked := e.admitted("mail")
	e.allow("shop")
	close(initial)

	stale := <-e.paused // has read the rule that allows only shop
	e.allow("pay")
	granted := e.admitted("pay")
	close(stale)
	close(<-e.paused) // the stale rule has been enforced

	_, err := revoked.Recv()
	for err == nil {
		_, err = revoked.Recv()
	}
	refused(t, "the revoked caller", err, codes.PermissionDenied, "")
	_, err = e.client.SetFlag(ctx(t), flagRule(func(*donav1.FlagRule) {}))
	fatal(t, err)
	next(t, granted, func(f *donav1.ConfigSnapshot) bool { return len(f.Flags) == 1 })
}

func TestOutageUsesNewestSharingRule(t *testing.T) {
	for name, watched := range map[string]bool{"stale read has the old rule": true, "stale read lacks the service": false} {
		t.Run(name, func(t *testing.T) {
			e := newSharingEdge(t)
			initial := <-e.paused
			e.allow("shop")
			if watched {
				e.admitted("shop")
			}
			close(initial)

			stale := <-e.paused
			e.allow("pay")
			e.admitted("pay")
			e.outage.Store(true)
			close(stale)
			close(<-e.paused) // this read failed

			_, err := e.watch(&donav1.WatchConfigRequest{Service: "web", CallerService: "shop"}).Recv()
			refused(t, "the revoked caller", err, codes.PermissionDenied, "")
			e.admitted("pay")
		})
	}
}
