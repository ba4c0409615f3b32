package api

import (
	"context"
	"net"
	"net/netip"

	"google.golang.org/grpc/peer"

	"github.com/dodona-project/dodona/host/residency/boundaries"
	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// regionsServer serves dona.v1.Regions.
type regionsServer struct {
	donav1.UnimplementedRegionsServer
	c *ControlPlane
}

func (s *regionsServer) editor() boundaries.Editor {
	return boundaries.Editor{Store: s.c.Store, Audit: s.c.Audit, Plane: s.c.Plane}
}

func (s *regionsServer) SetRegion(ctx context.Context, req *donav1.SetRegionRequest) (*donav1.RegionChange, error) {
	return s.editor().Set(ctx, actor(ctx), req)
}

func (s *regionsServer) DeleteRegion(ctx context.Context, req *donav1.DeleteRegionRequest) (*donav1.RegionChange, error) {
	return s.editor().Delete(ctx, actor(ctx), req)
}

func (s *regionsServer) ListRegions(ctx context.Context, _ *donav1.ListRegionsRequest) (*donav1.ListRegionsReply, error) {
	reply := new(donav1.ListRegionsReply)
	return reply, s.c.Store.View(ctx, func(tx store.ReadTx) error {
		table, err := regions.Load(tx)
		if err != nil {
			return err
		}
		reply.Regions = table.All()
		reply.CrossBoundaryServices, err = regions.Exceptions(tx)
		return err
	})
}

// originOf combines the region that a caller declares with the address of its connection.
func originOf(ctx context.Context, region string) callerledger.Origin {
	var ip netip.Addr
	if p, found := peer.FromContext(ctx); found {
		if address, isTCP := p.Addr.(*net.TCPAddr); isTCP {
			ip = address.AddrPort().Addr().Unmap().WithZone("")
		}
	}
	return callerledger.Origin{Region: region, IP: ip}
}

// exclusion returns why a registering endpoint will get no traffic, or "". A failure to read the
// regions must not fail the registration.
func (s *ControlPlane) exclusion(ctx context.Context, beat *donav1.EndpointHeartbeat) (reason string) {
	if beat.Region == "" {
		return ""
	}
	_ = s.Store.View(ctx, func(tx store.ReadTx) error {
		table, err := regions.Load(tx)
		reason = table.Exclusion(&donav1.Endpoint{Id: beat.EndpointId, Address: beat.Address, Region: beat.Region})
		return err
	})
	return reason
}
