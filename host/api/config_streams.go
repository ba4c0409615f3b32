package api

import (
	"context"
	"errors"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/dodona-project/dodona/host/refusal"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// staleHeader tells a watcher that it gets this host's cached configuration and no updates.
const staleHeader = "dona-stale"

var (
	errStoreDown = &refusal.Error{Kind: refusal.Unavailable, Reason: "store",
		Text: "the store is unavailable, so this host cannot send updates; try another host"}
	errHeld = &refusal.Error{Kind: refusal.Unavailable, Reason: "store",
		Text: "the store was adopted; configuration is withheld until an operator runs dona store release"}
)

// watchesConfig reports whether a stream stays open without reading the store, so that its
// client would not notice that updates have stopped.
func watchesConfig(method string) bool {
	return method == donav1.ControlPlane_WatchConfig_FullMethodName || method == donav1.ControlPlane_WatchIngress_FullMethodName || method == adsMethod
}

// sendsConfig reports whether a method gives a client rules that it acts on.
func sendsConfig(method string) bool {
	return watchesConfig(method) || method == ofrepMethod ||
		method == controlplanev1.WorkerControlPlane_RegisterWorker_FullMethodName || method == controlplanev1.WorkerControlPlane_WatchSnapshots_FullMethodName
}

// whileCurrent runs a watch until this host can no longer keep it up to date, so that the
// client moves to one that can. During a store outage, a new watch first gets what is cached.
func (g *guard) whileCurrent(ctx context.Context, stream grpc.ServerStream, watch func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer g.monitor.OnInterrupt(func() { cancel(errStoreDown) })()
	if g.monitor.Down() {
		if err := stream.SetHeader(metadata.Pairs(staleHeader, "store")); err != nil {
			return err
		}
	}
	err := watch(ctx)
	switch {
	case !errors.Is(context.Cause(ctx), errStoreDown):
		return err
	case g.monitor.Held():
		return errHeld
	}
	return errStoreDown
}

// holdable sends nothing once the store has been adopted, until it is released.
type holdable struct {
	grpc.ServerStream
	guard *guard
}

func (s holdable) SendMsg(m any) error {
	if s.guard.monitor.Held() {
		return errHeld
	}
	return s.ServerStream.SendMsg(m)
}
