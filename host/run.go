package host

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/wiring/loop"
	"github.com/dodona-project/dodona/plugins"
)

// OnStarted sets a function that Run calls once, when the host serves or begins to wait for
// an unavailable store. Call it before Run.
func (h *Host) OnStarted(f func()) { h.started = sync.OnceFunc(f) }

// Run serves until ctx ends, then drains and stops within 5 s. It returns nil after a
// requested stop. An error that wraps store.ErrRefused means that the store failed a
// safety check and closed.
func (h *Host) Run(ctx context.Context) error {
	defer func() { _ = h.store.Store.Close() }()
	defer h.flushTelemetry()
	defer h.identity.Close()
	if err := h.listen(); err != nil {
		return err
	}
	defer h.http.StopAux()
	if err := h.http.StartAux(); err != nil {
		return err
	}
	if h.waitReason.Load() != nil {
		h.started()
		if ready, err := h.standby(ctx); err != nil || !ready {
			return err
		}
		if err := h.wire(); err != nil {
			return err
		}
	}
	bootstrap, err := h.identity.ListenBootstrap()
	if err != nil {
		return err
	}
	if err := h.plugins.Start(ctx); err != nil {
		return fmt.Errorf("start the plugins: %w", err)
	}
	defer h.plugins.Stop(context.Background())
	start := func(ctx context.Context) error {
		if err := h.pauseRestored(ctx); err != nil {
			return err
		}
		return h.planes.sessions.Start(ctx)
	}
	if err := h.retryTransient(ctx, start); err != nil {
		if ctx.Err() != nil {
			h.removeAddressFile()
			return nil
		}
		return fmt.Errorf("start the sessions: %w", err)
	}
	if err := h.plugins.Ensure(plugins.KindStrategy, service.DefaultStrategy); err != nil {
		return fmt.Errorf("start the default strategy: %w", err)
	}
	defer h.planes.strategies.Close()

	work, cancel := context.WithCancel(ctx)
	defer cancel()
	loops := slices.Concat(h.plugins.Loops(), h.planes.loops, h.http.Loops(), h.store.Loops(h.advertisedAddress(), h.identity.CAKeys), h.identity.Loops())
	failed := make(chan error, len(loops)+3) // and the three servers
	waitForLoops := loop.Start(work, loops, failed)
	go func() { failed <- h.grpc.Serve(h.grpcListener) }()
	h.http.Start(h.httpListener, h.identity.HTTPServerTLS(), failed)
	if bootstrap != nil {
		go func() { failed <- bootstrap.Server.Serve(bootstrap.Listener) }()
	}
	if err := h.writeAddressFile(bootstrap); err != nil {
		return err
	}
	h.health.SetServingStatus("", grpc_health_v1.HealthCheckResponse_SERVING)
	h.log.Info("serving", "grpc", h.grpcListener.Addr().String(), "http", h.httpListener.Addr().String())
	h.started()

	select {
	case <-ctx.Done():
		h.log.Info("stopping")
	case err = <-failed:
		h.log.Error("stopping: a component failed", "error", err)
	case cause := <-h.fatal:
		err = fmt.Errorf("%w: the store closed itself: %w", store.ErrRefused, cause)
		h.log.Error("stopping: the store closed itself", "error", cause)
	}
	h.stopServers(bootstrap)
	cancel()
	waitForLoops()
	h.removeAddressFile()
	h.log.Info("stopped")
	return err
}
