package api

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	defaultPageSize = 50
	maxPageSize     = 200
	summaryVariants = 10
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

// ListServiceSummaries uses the first name of the next page as its page token.
func (s *insightsServer) ListServiceSummaries(ctx context.Context, req *donav1.ListServiceSummariesRequest) (*donav1.ListServiceSummariesReply, error) {
	size, err := pageSize(req.PageSize)
	if err != nil {
		return nil, err
	}
	if req.PageToken != "" && limits.Service(req.PageToken) != nil {
		return nil, refusal.Field("page_token", "is invalid; omit it to start from the first page")
	}
	names, err := s.matchingServices(ctx, req)
	if err != nil {
		return nil, err
	}
	reply := &donav1.ListServiceSummariesReply{Total: uint32(len(names))}
	first, _ := slices.BinarySearch(names, req.PageToken)
	if names = names[first:]; len(names) > size {
		names, reply.NextPageToken = names[:size], names[size]
	}
	wall := s.c.Wall()
	return reply, s.c.Store.View(ctx, func(tx store.ReadTx) (failed error) {
		reply.Services = nil
		for _, name := range names { // continuing after an error lets Redis fetch the page in one round trip
			summary, err := s.summary(tx, name, wall)
			reply.Services, failed = append(reply.Services, summary), cmp.Or(failed, err)
		}
		return failed
	})
}

func (s *insightsServer) matchingServices(ctx context.Context, req *donav1.ListServiceSummariesRequest) (names []string, err error) {
	err = s.c.Store.View(ctx, func(tx store.ReadTx) (err error) {
		if req.LiveOnly {
			names, err = s.c.Rollouts.Active(tx, 0)
		} else {
			names, err = s.c.Plane.Services(tx)
		}
		return err
	})
	query := strings.ToLower(strings.TrimSpace(req.Query))
	slices.Sort(names)
	return slices.DeleteFunc(names, func(name string) bool { return !authz.FromContext(ctx).CanSee(name) || !strings.Contains(name, query) }), err
}

func (s *insightsServer) summary(tx store.ReadTx, name string, wall time.Time) (*donav1.ServiceSummary, error) {
	summary, overviewErr := s.c.Plane.Overview(tx, name)
	current, rolloutErr := s.c.Rollouts.Current(tx, name)
	stats, statsErr := s.c.Rollouts.Stats(tx, name, wall)
	for _, err := range []error{overviewErr, rolloutErr, statsErr} {
		if errors.Is(err, store.ErrDamaged) {
			summary.Error = "a record of this service is corrupt; run dona store check"
		} else if err != nil {
			return nil, err
		}
	}
	slices.SortStableFunc(stats, func(a, b *donav1.VariantStats) int { return cmp.Compare(b.Requests, a.Requests) })
	summary.Rollout, summary.Stats = current.GetStatus(), stats[:min(len(stats), summaryVariants)]
	return summary, nil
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
		return err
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
