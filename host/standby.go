package host

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/dodona-project/dodona/host/api"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/datadir"
	"github.com/dodona-project/dodona/host/store/replication"
	"github.com/dodona-project/dodona/host/wiring/auditjobs"
	"github.com/dodona-project/dodona/host/wiring/loop"
)

const (
	standbyPoll  = 100 * time.Millisecond // between attempts to use the store
	standbyDrain = time.Second            // for calls in flight when standby ends
)

// loadState reads or creates what the host needs from the store before it can serve.
// Completed steps keep their results, so it can be called again after an error.
func (h *Host) loadState(ctx context.Context) (err error) {
	ctx = store.WithPriority(ctx, store.Critical) // a host must start on a full store
	// Do not write to a store that is unusable.
	if err := h.store.Store.View(ctx, func(store.ReadTx) error { return nil }); err != nil {
		return err
	}
	if err := h.store.Cluster.CheckVersions(ctx); err != nil {
		return err
	}
	if err := h.store.Cluster.Claim(ctx); err != nil {
		return err
	}
	if err := datadir.TakeRestoreMark(h.config.DataDir, func() error { return h.store.Cluster.RecordRestore(ctx) }); err != nil {
		return err
	}
	if err := h.rules.Sync(ctx); err != nil {
		return err
	}
	if h.signer == nil {
		if h.signer, err = auditjobs.OpenSigner(ctx, h.config, h.store, h.log); err != nil {
			return err
		}
	}
	if err := h.identity.OpenIssuer(ctx, h.store, ""); err != nil {
		return err
	}
	if err := h.identity.IssueSVID(ctx, h.store); err != nil {
		return err
	}
	h.store.Cluster.Monitor.Start(ctx)
	h.lost, err = h.store.Cluster.FindLost(ctx)
	return err
}

// isTransient reports whether to retry after a store error at startup. A shared store can
// recover from being unavailable, slow or full, and any store can be adopted.
func (h *Host) isTransient(err error) bool {
	if !h.store.Shared {
		return errors.Is(err, store.ErrForeign)
	}
	for _, transient := range []error{store.ErrUnavailable, store.ErrForeign, store.ErrUnknown, store.ErrFull, context.DeadlineExceeded} {
		if errors.Is(err, transient) {
			return true
		}
	}
	return false
}

// retryTransient calls do until it succeeds, fails permanently or ctx ends.
func (h *Host) retryTransient(ctx context.Context, do func(ctx context.Context) error) error {
	for logged := false; ; logged = true {
		err := do(ctx)
		if err == nil || !h.isTransient(err) || ctx.Err() != nil {
			return err
		}
		if !logged {
			h.log.Warn("waiting for the store", "reason", err)
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(standbyPoll):
		}
	}
}

// setWaiting records why the host is waiting for its store, and logs the first reason.
func (h *Host) setWaiting(err error) {
	text := err.Error()
	if h.waitReason.Swap(&text) == nil {
		h.log.Warn("waiting for the store", "reason", text)
	}
}

// waiting describes why the host is on standby, if it is.
func (h *Host) waiting() []string {
	if reason := h.waitReason.Load(); reason != nil {
		return []string{"the host is waiting for its store: " + *reason}
	}
	return nil
}

// storeAlarms omits standby unless the store is ready, because any other state explains it.
func (h *Host) storeAlarms() (lines []string) {
	switch state := h.store.Store.Info().State; {
	case state == "ready":
		lines = h.waiting()
	case strings.HasPrefix(state, replication.State):
		lines = []string{"the store has too few replicas: rollbacks, kill switches, revocations, sharing lists and switches of a primary apply but are not replicated, and other changes are rejected; start the missing Redis nodes"}
	}
	return append(lines, h.store.Alarms()...)
}

// standby serves the APIs that need no store until the store is usable. An operator can
// then see why the host is waiting, and adopt a foreign store even if no other host is
// serving. It returns false if ctx ends or on an error.
func (h *Host) standby(ctx context.Context) (ready bool, err error) {
	// The standby servers close their listeners. The final servers use duplicates, so that
	// no other process can bind the addresses in between.
	nextGRPC, err := dupListener(h.grpcListener)
	if err != nil {
		return false, err
	}
	nextHTTP, err := dupListener(h.httpListener)
	if err != nil {
		_ = nextGRPC.Close()
		return false, err
	}
	defer func() {
		if !ready {
			_ = nextGRPC.Close()
			_ = nextHTTP.Close()
		}
	}()
	stopServing := func() { _ = h.grpcListener.Close(); _ = h.httpListener.Close() }
	var noIdentity error
	if h.identity.MTLS() && h.identity.Source() == nil {
		noIdentity = h.identity.IssueOfflineSVID(ctx, h.store)
	}
	renewal := h.identity.RenewalLoops()
	failed := make(chan error, len(renewal)+2) // and the two servers
	renewing, stopRenewing := context.WithCancel(ctx)
	waitForRenewal := loop.Start(renewing, renewal, failed)
	defer waitForRenewal()
	defer stopRenewing()
	if noIdentity != nil {
		h.log.Warn("cannot accept connections until the store is available, because issuing the host identity requires it; if the store is foreign and no host is serving, stop this one and run dona-host adopt", "error", noIdentity)
	} else {
		edge, err := api.NewEdge(h.apiOptions())
		if err != nil {
			return false, err
		}
		h.http.Mount(edge, nil, nil)
		var serving sync.WaitGroup
		serving.Go(func() { failed <- edge.GRPC.Serve(h.grpcListener) })
		h.http.Start(h.httpListener, h.identity.HTTPServerTLS(), failed)
		stopServing = func() {
			drain(edge.GRPC, standbyDrain) // the call that ended the wait may still be in flight
			h.http.Stop()
			serving.Wait()
		}
	}
	if err := h.writeAddressFile(nil); err != nil {
		stopServing()
		return false, err
	}
	tick := time.NewTicker(standbyPoll)
	defer tick.Stop()
	for ctx.Err() == nil {
		err := h.loadState(ctx)
		if err == nil {
			break
		}
		if !h.isTransient(err) && ctx.Err() == nil {
			stopServing()
			h.removeAddressFile()
			return false, err
		}
		h.setWaiting(err)
		select {
		case <-ctx.Done():
		case err := <-failed:
			stopServing()
			return false, fmt.Errorf("serve while waiting for the store: %w", err)
		case <-tick.C:
		}
	}
	stopServing()
	if ctx.Err() != nil {
		h.removeAddressFile()
		return false, nil
	}
	h.waitReason.Store(nil)
	h.grpcListener, h.httpListener = nextGRPC, nextHTTP
	return true, nil
}
