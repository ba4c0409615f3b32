package api

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/healthcheck"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/text/line"
	"github.com/dodona-project/dodona/plugins/probe"
)

// checkerProtocol is the one version of the checkers' protocol.
const checkerProtocol = 1

// Tasks are what checkers outside the hosts are given; a *healthcheck.Broker has them.
type Tasks interface {
	Register(ctx context.Context, r healthcheck.Registration) (window uint32, err error)
	Claim(ctx context.Context, c healthcheck.Claim) (tasks []healthcheck.Task, next time.Duration, err error)
	ReportOutside(ctx context.Context, checker string, reports []healthcheck.Report) ([]healthcheck.Receipt, error)
}

// CheckerControlPlane serves controlplane.v1.CheckerControlPlane: checkers outside the
// hosts. Its fields are set once, before the server starts.
type CheckerControlPlane struct {
	controlplanev1.UnimplementedCheckerControlPlaneServer

	Tasks    Tasks
	Stopping <-chan struct{} // closed when streams have to move to another host

	mu    sync.Mutex
	doors map[string][]chan struct{} // one slot each: open streams by checker, woken by its reports
}

// RegisterChecker notes what a checker can do.
func (s *CheckerControlPlane) RegisterChecker(ctx context.Context, req *controlplanev1.RegisterCheckerRequest) (*controlplanev1.RegisterCheckerResponse, error) {
	r := healthcheck.Registration{Checker: req.CheckerId, Instance: req.InstanceId, Levels: req.Levels, Window: req.MaxInFlight, DetectsProtocol: req.DetectsProtocol}
	if err := checkChecker(req.CheckerId, req.InstanceId); err != nil {
		return nil, err
	}
	if len(req.Levels) == 0 {
		return nil, refusal.Field("levels", "must include at least one of BASIC, EGRESS and TARGET")
	}
	if err := checkLevels(req.Levels); err != nil {
		return nil, err
	}
	if req.MaxInFlight == 0 {
		return nil, refusal.Field("max_in_flight", "must be at least 1; values above %d are treated as %d", limits.CheckWindow, limits.CheckWindow)
	}
	if len(req.Probes) > limits.Probes {
		return nil, refusal.Field("probes", "must have at most %d plugins, got %d", limits.Probes, len(req.Probes))
	}
	for i, p := range req.Probes {
		field := fmt.Sprintf("probes[%d]", i)
		if err := refusal.Check(field+".name", limits.Name(p.GetName())); err != nil {
			return nil, err
		}
		if slices.Contains(r.Probes, p.Name) {
			return nil, refusal.Field(field+".name", "must be unique, got %s twice", limits.Quote(p.Name))
		}
		if p.Version != "" {
			if err := refusal.Check(field+".version", limits.Version(p.Version)); err != nil {
				return nil, err
			}
		}
		r.Probes = append(r.Probes, p.Name)
	}
	if err := authz.FromContext(ctx).CheckName(identity.Checker, "checker_id", req.CheckerId); err != nil {
		return nil, err
	}
	if req.SupportedProtocolVersion != checkerProtocol {
		return nil, refusal.New(refusal.Precondition, "the checker uses protocol version %d, this host uses %d", req.SupportedProtocolVersion, checkerProtocol)
	}
	r.Alarm = line.Of(strings.Join(req.Alarms, "; "), 1<<10)
	window, err := s.Tasks.Register(ctx, r)
	if err != nil {
		return nil, err
	}
	return &controlplanev1.RegisterCheckerResponse{ProtocolVersion: checkerProtocol, MaxInFlight: window}, nil
}

// StreamCheckTasks leases due tasks to a checker, as many as its window has room for,
// and more as it reports.
func (s *CheckerControlPlane) StreamCheckTasks(req *controlplanev1.StreamCheckTasksRequest, stream controlplanev1.CheckerControlPlane_StreamCheckTasksServer) error {
	if err := checkChecker(req.CheckerId, req.InstanceId); err != nil {
		return err
	}
	if err := checkLevels(req.Levels); err != nil {
		return err
	}
	if err := authz.FromContext(stream.Context()).CheckName(identity.Checker, "checker_id", req.CheckerId); err != nil {
		return err
	}
	claim := healthcheck.Claim{Checker: req.CheckerId, Instance: req.InstanceId, Levels: req.Levels, Most: int(min(req.MaxInFlight, limits.CheckWindow))}
	reported, leave := s.enter(req.CheckerId)
	defer leave()
	for {
		tasks, next, err := s.Tasks.Claim(stream.Context(), claim)
		if err != nil {
			return err
		}
		for _, t := range tasks {
			if err := stream.Send(task(t)); err != nil {
				return err
			}
		}
		timer := time.NewTimer(next)
		select {
		case <-timer.C:
		case <-reported:
			timer.Stop()
		case <-s.Stopping:
			timer.Stop()
			return errStopping
		case <-stream.Context().Done():
			timer.Stop()
			return stream.Context().Err()
		}
	}
}

func task(t healthcheck.Task) *controlplanev1.CheckTask {
	m := &controlplanev1.CheckTask{
		TaskId: t.Name(), LeaseToken: t.Token, Level: t.Subject().Level,
		Deadline: timestamppb.New(t.Deadline), Timeout: durationpb.New(t.Timeout), MaxAttempts: uint32(max(t.Attempts, 1)),
		Probe: t.Probe, ProbeConfig: t.Config,
	}
	if t.Proxy == nil {
		m.Service, m.EndpointId, m.EndpointAddress = t.Scope, t.ID, t.Address
		m.Variant, m.Labels = t.Variant, t.Labels
		return m
	}
	m.ProxyId, m.Proxy, m.Credential = t.Proxy.ProxyId, t.Proxy, t.Credential
	m.RoutingName, m.Url, m.ExpectStatus = t.Subject().Routing, t.URL, t.ExpectStatus
	return m
}

// enter has a stream hear of its checker's reports, until it leaves.
func (s *CheckerControlPlane) enter(checker string) (reported <-chan struct{}, leave func()) {
	door := make(chan struct{}, 1)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.doors == nil {
		s.doors = map[string][]chan struct{}{}
	}
	s.doors[checker] = append(s.doors[checker], door)
	return door, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.doors[checker] = slices.DeleteFunc(s.doors[checker], func(d chan struct{}) bool { return d == door })
		if len(s.doors[checker]) == 0 {
			delete(s.doors, checker)
		}
	}
}

func (s *CheckerControlPlane) wake(checker string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, door := range s.doors[checker] {
		select {
		case door <- struct{}{}:
		default:
		}
	}
}

// ReportObservations takes what a checker saw. Each observation has its receipt; one
// that is refused leaves the others as they are.
func (s *CheckerControlPlane) ReportObservations(ctx context.Context, req *controlplanev1.ReportObservationsRequest) (*controlplanev1.ReportObservationsResponse, error) {
	if err := refusal.Check("checker_id", limits.Name(req.CheckerId)); err != nil {
		return nil, err
	}
	if n := len(req.Observations); n == 0 || n > limits.Observations {
		return nil, refusal.Field("observations", "must have 1 to %d items, got %d", limits.Observations, n)
	}
	for i, o := range req.Observations {
		if err := checkNumbers(fmt.Sprintf("observations[%d].", i), o); err != nil {
			return nil, err
		}
	}
	if err := authz.FromContext(ctx).CheckName(identity.Checker, "checker_id", req.CheckerId); err != nil {
		return nil, err
	}
	reports := make([]healthcheck.Report, len(req.Observations))
	for i, o := range req.Observations {
		reports[i] = report(o)
	}
	receipts, err := s.Tasks.ReportOutside(ctx, req.CheckerId, reports)
	if err != nil {
		return nil, err
	}
	s.wake(req.CheckerId)
	reply := &controlplanev1.ReportObservationsResponse{Receipts: make([]*controlplanev1.ObservationReceipt, len(receipts))}
	for i, r := range receipts {
		reply.Receipts[i] = &controlplanev1.ObservationReceipt{TaskId: reports[i].Name(), Accepted: r.Accepted, Reason: r.Reason}
	}
	return reply, nil
}

// report is an observation as the broker takes it; one of a task whose name is none
// speaks of no task.
func report(o *controlplanev1.HealthObservation) healthcheck.Report {
	r := healthcheck.Report{
		Token: o.GetLeaseToken(), Result: o.GetResult(), ErrorClass: o.GetErrorClass(), Status: o.GetStatus(), Protocol: o.GetProtocol(), SiteFailure: o.GetSiteFailure(),
		Detail: line.Of(o.GetDetail(), probe.MaxDetail), Latency: time.Duration(o.GetLatencyMs()) * time.Millisecond,
		Subject: healthcheck.Subject{Level: o.GetLevel(), Proxy: o.GetProxyId(), Routing: o.GetRoutingName(), URL: o.GetTargetUrl(), EgressIP: o.GetEgressIp()},
	}
	r.Plane, r.Scope, r.ID, _ = healthcheck.ParseName(o.GetTaskId())
	return r
}

// checkNumbers refuses what no host of this version knows. What is left out is the
// broker's to refuse, with a receipt.
func checkNumbers(at string, o *controlplanev1.HealthObservation) error {
	if _, known := controlplanev1.CheckLevel_name[int32(o.GetLevel())]; !known {
		return refusal.Field(at+"level", "must be BASIC, EGRESS or TARGET, got %d", o.GetLevel())
	}
	if _, known := controlplanev1.HealthObservation_Result_name[int32(o.GetResult())]; !known {
		return refusal.Field(at+"result", "must be SUCCESS, FAILURE or INCONCLUSIVE, got %d", o.GetResult())
	}
	if _, known := controlplanev1.ErrorClass_name[int32(o.GetErrorClass())]; !known {
		return refusal.Field(at+"error_class", "has unknown value %d", o.GetErrorClass())
	}
	if _, known := controlplanev1.SiteFailure_name[int32(o.GetSiteFailure())]; !known {
		return refusal.Field(at+"site_failure", "has unknown value %d", o.GetSiteFailure())
	}
	if _, known := controlplanev1.Proxy_Protocol_name[int32(o.GetProtocol())]; !known {
		return refusal.Field(at+"protocol", "has unknown value %d", o.GetProtocol())
	}
	return nil
}

func checkChecker(id, instance string) error {
	if err := refusal.Check("checker_id", limits.Name(id)); err != nil {
		return err
	}
	return refusal.Check("instance_id", limits.ID(instance))
}

func checkLevels(levels []controlplanev1.CheckLevel) error {
	for i, level := range levels {
		field := fmt.Sprintf("levels[%d]", i)
		if _, known := controlplanev1.CheckLevel_name[int32(level)]; !known || level == controlplanev1.CheckLevel_CHECK_LEVEL_UNSPECIFIED {
			return refusal.Field(field, "must be BASIC, EGRESS or TARGET, got %d", level)
		}
		if slices.Contains(levels[:i], level) {
			return refusal.Field(field, "must be unique, got %s twice", level)
		}
	}
	return nil
}
