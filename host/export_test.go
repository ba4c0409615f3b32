package host

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"

	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/wiring/httpserver"
)

// FindProxies has a check find proxies as available.
func FindProxies(ctx context.Context, h *Host, all []*controlplanev1.ProxyStatus) error {
	return h.store.Store.Update(ctx, store.Soft, func(tx store.Tx) error {
		for _, p := range all {
			if err := h.planes.pool.Find(tx, p.Proxy.ProxyId, ownership.Finding{State: ownership.Available, AtMs: tx.Now().UnixMilli()}); err != nil {
				return err
			}
		}
		return nil
	})
}

// Servers returns the servers of a host that is ready.
func Servers(h *Host) (*grpc.Server, *httpserver.Server) { return h.grpc, h.http }

// Metrics returns the host's registry.
func Metrics(h *Host) *prometheus.Registry { return h.metrics }
