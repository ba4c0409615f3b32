package host

import (
	"context"
	"fmt"
	"net"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/dodona-project/dodona/host/api"
	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/cluster"
	"github.com/dodona-project/dodona/host/store"
)

const peerReadTimeout = 5 * time.Second

func (h *Host) newArchive() *audit.Retention {
	c := h.config
	return audit.NewRetention(audit.RetainOptions{
		Store: h.store, Log: h.ledger, Dir: c.DataDir, HostID: h.id, Peers: h.archivePeers, Logger: h.log.Named("audit"),
		Keep: c.AuditKeep, MaxEntries: c.AuditMaxEntries, MaxBytes: c.AuditMaxBytes, ExpireAfter: c.AuditExpireAfter,
		Alarm: func(task string, err error) {
			if err == nil {
				h.alarms.Clear("archive/" + task)
			} else {
				h.alarms.Raise("archive/"+task, fmt.Sprintf("cannot %s audit entries: %v", task, err))
			}
		},
	})
}

// retain archives old audit entries, on one host at a time.
func (h *Host) retain(ctx context.Context) error {
	return h.cluster.RunLeased(ctx, "audit-retention", func(ctx context.Context, _ cluster.Lease) error { return h.archive.Run(ctx) })
}

func (h *Host) archivePeers(ctx context.Context) (peers []audit.Peer, err error) {
	var hosts []*statev1.HostRecord
	if err := h.store.View(ctx, func(tx store.ReadTx) (err error) { hosts, err = h.cluster.Peers(tx); return err }); err != nil {
		return nil, err
	}
	for _, other := range hosts {
		peers = append(peers, audit.Peer{ID: other.Id, Address: other.Grpc, Read: func(ctx context.Context, chain, name string) ([]byte, error) {
			return h.readPeerFile(ctx, other.Grpc, chain, name)
		}})
	}
	return peers, nil
}

// readPeerFile accepts any server of the trust domain, because the caller verifies the
// file against the hash in the store.
func (h *Host) readPeerFile(ctx context.Context, address, chain, name string) ([]byte, error) {
	transport := insecure.NewCredentials()
	if h.secured() {
		transport = credentials.NewTLS(tlsconfig.MTLSClientConfig(h.identity, h.identity, tlsconfig.AuthorizeMemberOf(h.domain)))
	}
	conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(transport), grpc.WithNoProxy())
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()
	ctx, cancel := context.WithTimeout(ctx, peerReadTimeout)
	defer cancel()
	return api.FetchAuditFile(ctx, donav1.NewHostAdminClient(conn), chain, name)
}

// advertisedAddress is where other hosts reach this one.
func (h *Host) advertisedAddress() string {
	if h.config.GRPCAdvertise != "" {
		return h.config.GRPCAdvertise
	}
	if listen, ok := h.grpcListener.Addr().(*net.TCPAddr); ok && listen.IP.IsUnspecified() {
		addrs, _ := net.InterfaceAddrs()
		for _, addr := range addrs {
			if network, ok := addr.(*net.IPNet); ok && network.IP.IsGlobalUnicast() {
				return (&net.TCPAddr{IP: network.IP, Port: listen.Port}).String()
			}
		}
	}
	return h.grpcListener.Addr().String()
}
