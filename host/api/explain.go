package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/host/refusal"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/bucket"
	"github.com/dodona-project/dodona/sdk/dona/decide"
	"github.com/dodona-project/dodona/sdk/shared/flagrule"
)

const maxExplainItems = 64

// Explain runs the SDK's routing code on the current snapshot.
func (s *insightsServer) Explain(ctx context.Context, req *donav1.ExplainRequest) (*donav1.ExplainReply, error) {
	request, err := explainRequest(req)
	if err != nil {
		return nil, err
	}
	current, err := s.c.GetStatus(ctx, &donav1.GetStatusRequest{Service: req.Service})
	if err != nil {
		return nil, err
	}
	program, err := decide.Compile(current.Config, nil)
	if err != nil {
		return nil, err
	}
	reply := &donav1.ExplainReply{Version: current.Config.Version}
	if req.Flag != "" {
		return reply, explainFlag(reply, program, req.Flag, request)
	}
	trace := program.Explain(request)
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
	for _, f := range current.Config.Flags {
		if !flagrule.Routes(f) && !flagrule.IsSegment(f) {
			if err := cmp.Or(ctx.Err(), explainFlag(reply, program, f.Flag, request)); err != nil {
				return nil, err
			}
		}
	}
	return reply, nil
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
		var a decide.Attribute
		switch v := value.GetKind().(type) {
		case *structpb.Value_StringValue:
			a = decide.String(name, v.StringValue)
		case *structpb.Value_BoolValue:
			a = decide.Bool(name, v.BoolValue)
		case *structpb.Value_NumberValue:
			if math.Abs(v.NumberValue) >= 1<<53 {
				return request, refusal.Field("attributes", "has %s, which is too large to be exact; send it as a string", limits.Quote(name))
			}
			if a = decide.Float(name, v.NumberValue); v.NumberValue == math.Trunc(v.NumberValue) {
				a = decide.Int(name, int64(v.NumberValue))
			}
		default:
			return request, refusal.Field("attributes", "has %s, which is not a string, number or boolean", limits.Quote(name))
		}
		request.Attributes = append(request.Attributes, a)
	}
	return request, nil
}
