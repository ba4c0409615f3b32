package api

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	maxPlaintextCallers = 32 // in one heartbeat
	maxCallerAddress    = 64 // bytes; an IPv6 address can have a zone
)

var errRequiresMTLS = errors.New("requires mtls")

func checkExposedAddress(b *donav1.EndpointHeartbeat) error {
	switch {
	case b.ExposedAddress == "":
		return nil
	case !b.Mtls:
		return errRequiresMTLS
	}
	return limits.Address(b.ExposedAddress)
}

func checkPlaintextCallers(mtls bool, addresses []string) error {
	switch {
	case len(addresses) > 0 && !mtls:
		return refusal.Check("plaintext_callers", errRequiresMTLS)
	case len(addresses) > maxPlaintextCallers:
		return refusal.Field("plaintext_callers", "has %d entries: the limit is %d", len(addresses), maxPlaintextCallers)
	}
	for i, address := range addresses {
		_, err := netip.ParseAddr(address)
		if err != nil || limits.Text(address, maxCallerAddress) != nil {
			return refusal.Field(fmt.Sprintf("plaintext_callers[%d]", i), "must be an IP address, got %s", limits.Quote(address))
		}
	}
	return nil
}

// checkSameProtocol lets a later heartbeat omit what the first one fixed, but not add to it.
func checkSameProtocol(first, b *donav1.EndpointHeartbeat) error {
	const text = "cannot change after the first message; register again"
	switch {
	case b.Mtls && !first.Mtls:
		return refusal.Field("mtls", text)
	case b.Tcp && !first.Tcp:
		return refusal.Field("tcp", text)
	case b.Worker && !first.Worker:
		return refusal.Field("worker", text)
	}
	return nil
}

// supportsMTLS reports whether a watcher can call the service's mTLS ports.
func supportsMTLS(ctx context.Context, req *donav1.WatchConfigRequest) bool {
	if req.SupportsMtls != nil {
		return *req.SupportsMtls
	}
	c := authz.FromContext(ctx)
	return strings.HasSuffix(c.SPIFFEID(), "/svc/"+c.Service())
}

// connectionWarning is empty if the store cannot be read, because the registration stands anyway.
func (s *ControlPlane) connectionWarning(ctx context.Context, beat *donav1.EndpointHeartbeat) (warning string) {
	if beat.Mtls && !beat.Tcp {
		return ""
	}
	_ = s.Store.View(ctx, func(tx store.ReadTx) (err error) {
		warning, err = connections.Warning(tx, beat)
		return err
	})
	return warning
}

// addConnectionStatus also names the services that watch from the addresses of plaintext callers.
func addConnectionStatus(tx store.ReadTx, built *service.Snapshot, reply *donav1.StatusReply) error {
	if err := built.AddConnectionStatus(tx, reply); err != nil || len(reply.Connections.GetPlaintextCallers()) == 0 {
		return err
	}
	clients, err := callerledger.ListConnected(tx)
	watchers := map[netip.Addr][]string{}
	for _, client := range clients {
		if client.Service != "" && slices.Contains(client.Services, built.Config.Service) {
			watchers[client.IP] = append(watchers[client.IP], client.Service)
		}
	}
	for _, caller := range reply.Connections.PlaintextCallers {
		caller.Services = slices.Compact(slices.Sorted(slices.Values(watchers[regions.IP(caller.Address)])))
	}
	return err
}
