package api

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"

	"google.golang.org/protobuf/types/known/anypb"

	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/apply"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/plugins/evaluation"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// evaluationsServer serves dona.v1.Evaluations.
type evaluationsServer struct {
	donav1.UnimplementedEvaluationsServer
	files *declarativeServer
	c     *ControlPlane
}

func newEvaluationsServer(c *ControlPlane) donav1.EvaluationsServer {
	if c == nil || c.Evaluations == nil {
		return donav1.UnimplementedEvaluationsServer{}
	}
	return &evaluationsServer{files: newDeclarativeServer(c).(*declarativeServer), c: c}
}

func (s *evaluationsServer) EvaluateChecks(ctx context.Context, req *donav1.EvaluateChecksRequest) (*donav1.EvaluateChecksReply, error) {
	trials, err := s.trialsOf(ctx, req)
	if problems, ok := errors.AsType[apply.InvalidFiles](err); ok {
		return &donav1.EvaluateChecksReply{Problems: problems}, nil
	}
	var specs []*donav1.StartRolloutRequest
	var probes []*donav1.SetServicePolicyRequest
	var warnings []string
	for _, trial := range trials {
		specs = append(specs, trial.Rollout)
		err = cmp.Or(err, s.files.authorizeStep(ctx, trial.Rollout))
		nameTaken := slices.ContainsFunc(trial.Rollout.Analysis, func(q *donav1.AnalysisQuery) bool { return q.GetName() == evaluation.ProbeName })
		switch {
		case trial.Probe == nil, req.Replay, nameTaken:
		case slices.Contains(req.Run, evaluation.ProbeName):
			probes = append(probes, trial.Probe)
			err = cmp.Or(err, s.checkProbe(ctx, trial.Probe))
		case trial.NewProbe:
			warnings = append(warnings, "to try the new probe of "+trial.Probe.Service+" on its endpoints, add --run "+evaluation.ProbeName)
		}
	}
	if err != nil {
		return nil, err
	}
	ctx = service.WithAdmin(ctx, authz.FromContext(ctx).HasRole(authz.Admin))
	return untilStop(ctx, s.c.Stopping, func(ctx context.Context) (*donav1.EvaluateChecksReply, error) {
		reply, err := s.c.Evaluations.Evaluate(ctx, actor(ctx), specs, req, probes...)
		if err == nil {
			reply.Warnings = append(reply.Warnings, warnings...)
		}
		return reply, err
	})
}

// checkProbe returns an error unless the caller could select the probe.
func (s *evaluationsServer) checkProbe(ctx context.Context, policy *donav1.SetServicePolicyRequest) error {
	if err := s.files.authorizeStep(ctx, policy); err != nil {
		return err
	}
	return s.c.Probe(ctx, policy.Probe, policy.ProbeConfig)
}

// trialsOf returns the rollouts and probes that a request selects.
func (s *evaluationsServer) trialsOf(ctx context.Context, req *donav1.EvaluateChecksRequest) ([]apply.Trial, error) {
	files := req.Files
	caller := s.files.permissions(ctx)
	if err := cmp.Or(caller.CheckService(req.Service), refusal.Check("service", limits.Service(req.Service))); err != nil && len(files) == 0 {
		return nil, err
	}
	if spec := req.Rollout; spec != nil {
		if req.Replay { // the records have the real steps, so allow any interval and skip_steps
			spec = &donav1.StartRolloutRequest{Analysis: spec.Analysis, StepSeconds: limits.MaxStepSeconds}
			for i := range uint32(limits.RolloutSteps) {
				spec.Steps = append(spec.Steps, 100*(i+1)/limits.RolloutSteps)
			}
		}
		spec.Service = req.Service
		spec, err := s.c.resolveRollout(ctx, req.Service, spec)
		if err != nil {
			return nil, err
		}
		return []apply.Trial{{Rollout: limits.WithGate(spec)}}, nil
	}
	if len(files) == 0 { // a file without settings keeps the stored template
		files = []*donav1.ServiceFile{{Content: "service: " + strconv.Quote(req.Service)}}
	}
	trials, err := s.files.applier.Trials(ctx, caller, files)
	trials = slices.DeleteFunc(trials, func(t apply.Trial) bool { return req.Service != "" && t.Rollout.Service != req.Service })
	if err == nil && len(trials) == 0 {
		err = refusal.Field("service", "%s is not in the files", limits.QuoteOrEmpty(req.Service))
	}
	return trials, err
}

func (s *evaluationsServer) GetRolloutRecords(ctx context.Context, req *donav1.GetRolloutRecordsRequest) (*donav1.GetRolloutRecordsReply, error) {
	if err := refusal.Check("service", limits.Service(req.Service)); err != nil {
		return nil, err
	}
	records, err := s.c.Evaluations.Records(ctx, req.Service)
	if err != nil {
		return nil, err
	}
	packed, err := anypb.New(records)
	return &donav1.GetRolloutRecordsReply{Records: packed}, err
}
