package api

import (
	"cmp"
	"context"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	defaultPageSize = 50
	maxPageSize     = 200
)

// insightsServer serves dona.v1.Insights.
type insightsServer struct {
	donav1.UnimplementedInsightsServer
	c *ControlPlane // nil while the host waits for its store, when the guard rejects all calls
}

func pageSize(requested uint32) (int, error) {
	if requested > maxPageSize {
		return 0, refusal.Field("page_size", "must be between 1 and %d, or 0 for the default of %d, got %d", maxPageSize, defaultPageSize, requested)
	}
	return int(cmp.Or(requested, defaultPageSize)), nil
}

func (s *insightsServer) ListRollouts(ctx context.Context, req *donav1.ListRolloutsRequest) (*donav1.ListRolloutsReply, error) {
	if err := refusal.Check("service", limits.Service(req.Service)); err != nil {
		return nil, err
	}
	reply := &donav1.ListRolloutsReply{}
	return reply, s.c.Store.View(ctx, func(tx store.ReadTx) (err error) {
		reply.Rollouts, err = s.c.Rollouts.History(tx, req.Service)
		return err
	})
}

func (s *insightsServer) GetRollout(ctx context.Context, req *donav1.GetRolloutRequest) (detail *donav1.RolloutDetail, err error) {
	if err := cmp.Or(refusal.Check("service", limits.Service(req.Service)), refusal.Check("id", limits.OptionalName(req.Id))); err != nil {
		return nil, err
	}
	err = s.c.Store.View(ctx, func(tx store.ReadTx) (err error) {
		detail, err = s.c.Rollouts.Detail(tx, req.Service, req.Id)
		if err != nil || !detail.Current {
			return err
		}
		detail.Traffic, err = s.c.Plane.Traffic(tx, req.Service)
		return corruption.Ignore(err) // the report does not depend on the split
	})
	return detail, err
}

func (s *insightsServer) ListAuditEntries(ctx context.Context, req *donav1.ListAuditEntriesRequest) (*donav1.ListAuditEntriesReply, error) {
	size, err := pageSize(req.PageSize)
	if err != nil {
		return nil, err
	}
	return s.c.Audit.Timeline(ctx, s.c.Store, req, size)
}

func (s *insightsServer) GetEvidence(ctx context.Context, req *donav1.GetEvidenceRequest) (*donav1.GetEvidenceReply, error) {
	data, err := audit.ReadEvidence(ctx, s.c.Store, req.Service, req.Sha256)
	if !refusal.Is(err, refusal.NotFound) {
		return &donav1.GetEvidenceReply{Data: data}, err
	}
	viewErr := s.c.Store.View(ctx, func(tx store.ReadTx) (err error) {
		data, err = records.NewestEvidence(tx, req.Service, req.Sha256)
		return err
	})
	if viewErr != nil || data != nil {
		err = viewErr
	}
	return &donav1.GetEvidenceReply{Data: data}, err
}
