package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/internal/routing/bucket"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

const maxExplainItems = 64

// Explain runs the SDK's routing code on the current snapshot.
func (s *insightsServer) Explain(ctx context.Context, req *donav1.ExplainRequest) (*donav1.ExplainReply, error) {
	request, err := explainRequest(req)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(refusal.Check("service", limits.Service(req.Service)), refusal.Check("caller_region", limits.OptionalName(req.CallerRegion))); err != nil {
		return nil, err
	}
	if req.CallerService != "" {
		if err := refusal.Check("caller_service", limits.Service(req.CallerService)); err != nil {
			return nil, err
		}
	}
	status, built, err := s.c.status(ctx, req.Service, nil)
	if err != nil {
		return nil, err
	}
	current := built.ForRegion(req.CallerRegion)
	program, err := decide.CompileFor(current.Config, nil, decide.Caller{Region: req.CallerRegion})
	if err != nil {
		return nil, err
	}
	reply := &donav1.ExplainReply{Version: current.Config.Version, CallerRegion: req.CallerRegion, Boundary: current.Boundary()}
	if req.CallerService != "" {
		defer markWithheld(reply, built, status.Shared, req.CallerService)
	}
	if req.Flag != "" {
		return reply, explainFlag(reply, program, req.Flag, request)
	}
	trace := program.Explain(request)
	reply.Unplaced = trace.Unplaced
	if trace.FlagsOnly {
		return reply, explainValueFlags(ctx, reply, program, current.Config.Flags, request)
	}
	reply.Decision, reply.Flag, reply.Error = trace.Result.Kind.String(), trace.Result.Flag, trace.Result.Error
	for _, stage := range trace.Stages {
		reply.Stages = append(reply.Stages, &donav1.ExplainStage{Name: stage.Name, Result: stage.Result, Detail: stage.Detail})
	}
	for _, e := range current.Config.Endpoints {
		if e.Id == trace.Result.Endpoint.ID {
			reply.Endpoint = e
		}
	}
	for _, r := range current.Config.GetLastResort().GetEndpoints() {
		if r.Endpoint.Id == trace.Result.Endpoint.ID {
			reply.Endpoint = r.Endpoint
		}
	}
	return reply, explainValueFlags(ctx, reply, program, current.Config.Flags, request)
}

// markWithheld replaces the results of the flags that a service does not receive with the reason.
func markWithheld(reply *donav1.ExplainReply, built *service.Snapshot, shared *donav1.SharedService, caller string) {
	for i, f := range reply.Flags {
		if why := built.WhyWithheld(f.Flag, caller, shared); why != "" {
			reply.Flags[i] = &donav1.ExplainedFlag{Flag: f.Flag, Reason: donav1.Reason_REASON_ERROR, Detail: []string{why}}
		}
	}
}

func explainValueFlags(ctx context.Context, reply *donav1.ExplainReply, p *decide.Program, flags []*donav1.FlagRule, request decide.Request) error {
	for _, f := range flags {
		if !flagrule.Routes(f) && !flagrule.IsSegment(f) {
			if err := cmp.Or(ctx.Err(), explainFlag(reply, p, f.Flag, request)); err != nil {
				return err
			}
		}
	}
	return nil
}

func explainFlag(reply *donav1.ExplainReply, p *decide.Program, key string, request decide.Request) error {
	result, detail, err := p.ExplainFlag(key, request)
	if errors.Is(err, decide.ErrNoFlag) {
		return refusal.New(refusal.NotFound, "service %s has no flag %s", p.Service(), limits.Quote(key))
	} else if err != nil {
		return refusal.New(refusal.Invalid, "%v", err)
	}
	f := &donav1.ExplainedFlag{Flag: key, Variant: result.Variant, Reason: result.Reason, Detail: detail}
	if result.Value != nil {
		f.ValueJson = result.Value.JSON()
	}
	if result.Why != "" {
		f.Detail = append(f.Detail, result.Why)
	}
	reply.Flags = append(reply.Flags, f)
	return nil
}

func explainRequest(req *donav1.ExplainRequest) (decide.Request, error) {
	request := decide.Request{Unit: req.Unit, Regions: req.Regions}
	if bucket.CheckUnit(req.Unit) != nil {
		return request, refusal.Field("unit", "must be at most 1024 bytes without a zero byte")
	}
	if max(len(req.Attributes.GetFields()), len(req.Regions)) > maxExplainItems {
		return request, refusal.New(refusal.Invalid, "attributes and regions must each have at most %d items", maxExplainItems)
	}
	for i, region := range req.Regions {
		if err := refusal.Check(fmt.Sprintf("regions[%d]", i), limits.Name(region)); err != nil {
			return request, err
		}
	}
	for name, value := range req.Attributes.GetFields() {
		decoded, exact := decodeValue(value)
		if !exact {
			return request, refusal.Field("attributes", "has %s, which is too large to be exact; send it as a string", limits.Quote(name))
		}
		request.Attributes = append(request.Attributes, decide.Any(name, decoded))
	}
	return request, nil
}

// decodeValue is like AsInterface, but restores integers. exact is false if one may have
// lost digits.
func decodeValue(value *structpb.Value) (decoded any, exact bool) {
	exact = true
	child := func(v *structpb.Value) any {
		decoded, ok := decodeValue(v)
		exact = exact && ok
		return decoded
	}
	switch v := value.GetKind().(type) {
	case *structpb.Value_NumberValue:
		if v.NumberValue == math.Trunc(v.NumberValue) {
			return int64(v.NumberValue), math.Abs(v.NumberValue) < 1<<53
		}
		return v.NumberValue, true
	case *structpb.Value_ListValue:
		var list []any
		for _, element := range v.ListValue.GetValues() {
			list = append(list, child(element))
		}
		return list, exact
	case *structpb.Value_StructValue:
		object := map[string]any{}
		for key, field := range v.StructValue.GetFields() {
			object[key] = child(field)
		}
		return object, exact
	}
	return value.AsInterface(), true
}
