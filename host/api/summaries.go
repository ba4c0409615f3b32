package api

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/callerhealth"
	"github.com/dodona-project/dodona/host/release/summary"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	maxSummaryPage  = 1000
	summaryVariants = 10
	corruptService  = "a record of this service is corrupt; run dona store check"
)

// A summaryReader reads one view of a service. It returns nil for a service that the view omits.
type summaryReader func(ctx context.Context, name string) (*donav1.ServiceSummary, error)

// summaryViews has a summaryReader for each view.
type summaryViews struct{ c *ControlPlane }

// ListServiceSummaries uses the first name of the next page as its page token.
func (s *insightsServer) ListServiceSummaries(ctx context.Context, req *donav1.ListServiceSummariesRequest) (*donav1.ListServiceSummariesReply, error) {
	views := summaryViews{s.c}
	read := views.reader(req.View)
	switch {
	case read == nil:
		return nil, refusal.Field("view", "is unknown to this host, got %d", req.View)
	case req.PageSize > maxSummaryPage:
		return nil, refusal.Field("page_size", "must be at most %d, got %d", maxSummaryPage, req.PageSize)
	case req.PageToken != "" && limits.Service(req.PageToken) != nil:
		return nil, refusal.Field("page_token", "is invalid; omit it to start from the first page")
	}
	names, err := views.matching(ctx, req)
	if err != nil {
		return nil, err
	}
	reply := &donav1.ListServiceSummariesReply{Total: uint32(len(names)), View: req.View}
	first, _ := slices.BinarySearch(names, req.PageToken)
	names = names[first:]
	size := limits.Services
	if req.View == donav1.SummaryView_SUMMARY_VIEW_UNSPECIFIED {
		size = defaultPageSize
	}
	size = min(len(names), cmp.Or(int(req.PageSize), size))
	page, err := readPage(ctx, size, pageReaders, func(i int) (*donav1.ServiceSummary, error) {
		found, err := read(ctx, names[i])
		if errors.Is(err, store.ErrDamaged) {
			return &donav1.ServiceSummary{Service: names[i], Error: corruptService}, nil
		}
		return found, err
	})
	if err != nil {
		return nil, err
	}
	if len(page) < len(names) {
		reply.NextPageToken = names[len(page)]
	}
	reply.Services = slices.DeleteFunc(page, func(found *donav1.ServiceSummary) bool { return found == nil })
	return reply, nil
}

// reader returns nil for an unknown view.
func (v summaryViews) reader(view donav1.SummaryView) summaryReader {
	switch view {
	case donav1.SummaryView_SUMMARY_VIEW_UNSPECIFIED:
		return v.overview
	case donav1.SummaryView_SUMMARY_VIEW_ATTENTION:
		return v.attention
	case donav1.SummaryView_SUMMARY_VIEW_STATUS:
		return v.status
	case donav1.SummaryView_SUMMARY_VIEW_INGRESSES:
		return v.ingresses
	}
	return nil
}

func (v summaryViews) matching(ctx context.Context, req *donav1.ListServiceSummariesRequest) (names []string, err error) {
	err = v.c.Store.View(ctx, func(tx store.ReadTx) (err error) {
		if req.LiveOnly {
			names, err = v.c.Rollouts.Active(tx, 0)
		} else {
			names, err = v.c.Plane.Services(tx)
		}
		return err
	})
	query := strings.ToLower(strings.TrimSpace(req.Query))
	slices.Sort(names)
	return slices.DeleteFunc(names, func(name string) bool { return !authz.FromContext(ctx).CanSee(name) || !strings.Contains(name, query) }), err
}

func (v summaryViews) overview(ctx context.Context, name string) (found *donav1.ServiceSummary, err error) {
	wall := v.c.Wall()
	err = v.c.Store.View(ctx, func(tx store.ReadTx) error {
		var overviewErr error
		found, overviewErr = v.c.Plane.Overview(tx, name)
		current, rolloutErr := v.c.Rollouts.Current(tx, name)
		stats, statsErr := v.c.Rollouts.Stats(tx, name, wall)
		tcpErr := addTCPSummary(tx, v.c.Plane, found)
		for _, err := range []error{overviewErr, rolloutErr, statsErr, tcpErr} {
			if errors.Is(err, store.ErrDamaged) {
				found.Error = corruptService
			} else if err != nil {
				return err
			}
		}
		slices.SortStableFunc(stats, func(a, b *donav1.VariantStats) int { return cmp.Compare(b.Requests, a.Requests) })
		found.Rollout, found.Stats = current.GetStatus(), stats[:min(len(stats), summaryVariants)]
		return nil
	})
	return found, err
}

func (v summaryViews) attention(ctx context.Context, name string) (*donav1.ServiceSummary, error) {
	var current *donav1.RolloutDetail
	var tcp *donav1.ServiceSummary
	err := v.c.Store.View(ctx, func(tx store.ReadTx) (err error) {
		tcp = &donav1.ServiceSummary{Service: name}
		current, err = v.c.Rollouts.Current(tx, name)
		return cmp.Or(err, addTCPSummary(tx, v.c.Plane, tcp))
	})
	if err == nil && len(callerhealth.TroubledPrimaries(tcp.Connections)) > 0 {
		return v.overview(ctx, name)
	}
	headline := current.GetStatus().GetSummary()
	if err != nil || headline == nil {
		return nil, err
	}
	hasIncident := slices.ContainsFunc(v.c.Rollouts.Incidents(), func(i summary.Incident) bool { return i.Service == name })
	hasFinding := hasIncident || len(headline.Details) > 0
	if headline.NeedsAttention || headline.UsersFailing || hasFinding {
		return v.overview(ctx, name)
	}
	return nil, nil
}

// status reads only what a BriefStatus needs, which is a fraction of a whole status.
func (v summaryViews) status(ctx context.Context, name string) (*donav1.ServiceSummary, error) {
	var reply *donav1.StatusReply
	var exists, outage bool
	var crossing string
	err := v.c.Store.View(ctx, func(tx store.ReadTx) error {
		reply = &donav1.StatusReply{}
		var errs [6]error // continuing after a cache miss lets a remote store batch the reads
		exists, errs[0] = v.c.Plane.Exists(tx, name)
		reply.Rollout, errs[1] = v.c.Rollouts.Status(tx, name)
		outage, errs[2] = callerhealth.HasOutage(tx, name)
		crossing, errs[3] = regions.RecentCrossing(tx, name)
		built, err := v.c.Plane.Build(tx, name, nil)
		errs[4] = err
		if err == nil {
			reply.Config = built.Config
			reply.Traffic, errs[4] = built.Traffic(tx)
			var tcp *donav1.StatusReply
			tcp, errs[5] = tcpStatus(tx, v.c.Plane, built)
			if tcp != nil {
				reply.Config, reply.Connections, reply.Shared = tcp.Config, tcp.Connections, tcp.Shared
			}
		}
		return cmp.Or(errs[:]...)
	})
	if err != nil || !exists {
		return nil, err
	}
	reply.Health = &donav1.ServiceHealth{Alarms: v.c.serviceAlarms(name, crossing)}
	if outage || len(reply.Rollout.GetSummary().GetDetails()) > 0 { // a whole status adds to their texts
		reply, _, err = v.c.status(ctx, name, nil)
	}
	if refusal.Is(err, refusal.NotFound) { // deleted in the meantime
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return briefStatus(reply), nil
}

func briefStatus(reply *donav1.StatusReply) *donav1.ServiceSummary {
	config := reply.Config
	brief := &donav1.BriefStatus{
		Version: config.Version, Endpoints: uint32(len(config.Endpoints)), Flags: uint32(len(config.Flags)),
		Weights: config.Weights, Alarms: reply.Health.Alarms,
	}
	if reply.Health.Outage != nil {
		brief.Outage = reply.Health.Summary
	}
	summary := &donav1.ServiceSummary{Service: config.Service, Rollout: reply.Rollout, Traffic: reply.Traffic, Status: brief}
	for _, f := range config.Flags {
		if flagrule.IsSegment(f) {
			summary.Segments++
		}
	}
	addTCPBrief(summary, reply)
	return summary
}

func (v summaryViews) ingresses(ctx context.Context, name string) (*donav1.ServiceSummary, error) {
	var rules []*donav1.Ingress
	err := v.c.Store.View(ctx, func(tx store.ReadTx) (err error) {
		rules, err = v.c.Plane.Ingresses(tx, name)
		return err
	})
	if err != nil || len(rules) == 0 {
		return nil, err
	}
	return &donav1.ServiceSummary{Service: name, Ingresses: rules}, nil
}
