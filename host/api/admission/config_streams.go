package admission

import (
	"context"
	"errors"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/dodona-project/dodona/host/cluster"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/internal/protocol"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// staleHeader tells a watcher that it gets this host's cached configuration and no updates.
const staleHeader = "dona-stale"

// ErrStoreDown is the cause of a watch that was cancelled because the store is unavailable.
var ErrStoreDown = &refusal.Error{Kind: refusal.Unavailable, Reason: "store", Cause: protocol.StoreUnavailable,
	Text: "the store is unavailable, so this host cannot send updates; try another host"}

var errHeld = &refusal.Error{Kind: refusal.Unavailable, Reason: "store",
	Text: "the store was adopted or is foreign; configuration is withheld until an operator runs dona store release"}

// watchesConfig reports whether a stream stays open without reading the store, so that its
// client would not notice that updates have stopped.
func watchesConfig(method string) bool {
	switch method {
	case donav1.ControlPlane_WatchConfig_FullMethodName, donav1.ControlPlane_WatchIngress_FullMethodName,
		donav1.Sharing_WatchCallers_FullMethodName, ADSMethod:
		return true
	}
	return false
}

// sendsConfig reports whether a method gives a client rules that it acts on.
func sendsConfig(method string) bool {
	return watchesConfig(method) || method == OFREPMethod ||
		method == controlplanev1.WorkerControlPlane_RegisterWorker_FullMethodName || method == controlplanev1.WorkerControlPlane_WatchSnapshots_FullMethodName
}

// whileCurrent runs a watch until this host can no longer keep it up to date, so that the
// client moves to one that can. During a store outage, a new watch first gets what is cached.
func (g *Guard) whileCurrent(ctx context.Context, stream grpc.ServerStream, watch func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer g.opts.Monitor.OnInterrupt(func() { cancel(ErrStoreDown) })()
	if g.opts.Monitor.Down() {
		if err := stream.SetHeader(metadata.Pairs(staleHeader, "store")); err != nil {
			return err
		}
	}
	err := watch(ctx)
	switch {
	case !errors.Is(context.Cause(ctx), ErrStoreDown):
		return err
	case g.opts.Monitor.Held():
		return errHeld
	}
	return ErrStoreDown
}

// withholdingStream sends nothing once the store has been adopted, until it is released.
type withholdingStream struct {
	grpc.ServerStream
	monitor *cluster.Monitor
}

func (s withholdingStream) SendMsg(m any) error {
	if s.monitor.Held() {
		return errHeld
	}
	return s.ServerStream.SendMsg(m)
}
