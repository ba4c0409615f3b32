package host

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/dodona-project/dodona/host/wiring/hostidentity"
)

const (
	drainTime = 2 * time.Second // for streams and calls in flight
	flushTime = time.Second     // for unsent telemetry
)

// stopServers makes streaming clients reconnect to another host, and gives calls in flight
// time to finish. bootstrap may be nil.
func (h *Host) stopServers(bootstrap *hostidentity.Bootstrap) {
	h.health.Shutdown()
	close(h.stopping)
	h.planes.sessions.Drain()
	h.planes.feeds.Close()
	drain(h.grpc, drainTime)
	if bootstrap != nil {
		bootstrap.Server.Stop()
	}
	h.http.Stop()
}

// drain rejects new calls, waits up to limit for those in flight, and cancels the rest.
func drain(server *grpc.Server, limit time.Duration) {
	drained := make(chan struct{})
	go func() { server.GracefulStop(); close(drained) }()
	select {
	case <-drained:
	case <-time.After(limit):
		server.Stop()
		<-drained
	}
}

// flushTelemetry sends the remaining telemetry and stops exporting. An unavailable
// collector delays it by at most flushTime.
func (h *Host) flushTelemetry() {
	ctx, cancel := context.WithTimeout(context.Background(), flushTime)
	defer cancel()
	if err := h.exporter.Shutdown(ctx); err != nil {
		h.log.Warn("final telemetry export failed", "error", err)
	}
}
