package api

import (
	"context"

	"github.com/dodona-project/dodona/host/pool/totals"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// totalsOf returns the totals of a Fleet or Reserve, or nil if it keeps none.
func totalsOf(pool any) *totals.Totals {
	if p, ok := pool.(interface{ Totals() *totals.Totals }); ok {
		return p.Totals()
	}
	return nil
}

type poolTrafficServer struct {
	controlplanev1.UnimplementedPoolTrafficServer
	totals *totals.Totals
}

// newPoolTrafficServer accepts nil, for a host that waits for its store.
func newPoolTrafficServer(admin *PoolAdmin) controlplanev1.PoolTrafficServer {
	if admin == nil || totalsOf(admin.Pool) == nil {
		return controlplanev1.UnimplementedPoolTrafficServer{}
	}
	return &poolTrafficServer{totals: totalsOf(admin.Pool)}
}

func (s *poolTrafficServer) GetTraffic(ctx context.Context, req *controlplanev1.GetTrafficRequest) (*controlplanev1.GetTrafficResponse, error) {
	return s.totals.Report(ctx, req)
}
