package flagcmd

import (
	"encoding/json"
	"fmt"
	"slices"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// callerRequest builds the request for --caller-region. The host makes that decision, because a
// status does not have the snapshot of a boundary.
func (f *explainFlags) callerRequest(service string, attributes map[string]any) (*donav1.ExplainRequest, error) {
	request := &donav1.ExplainRequest{Service: service, Unit: f.unit, Regions: f.regions, CallerRegion: f.callerRegion, Attributes: &structpb.Struct{}}
	raw, err := json.Marshal(attributes)
	if err == nil {
		err = request.Attributes.UnmarshalJSON(raw)
	}
	if err != nil {
		return nil, cliapp.Usagef("--attr must have values that JSON can represent with --caller-region: %v", err)
	}
	return request, nil
}

// explainForCaller returns the host's decision, and the boundary that restricted it.
func explainForCaller(c *cliapp.Conn, request *donav1.ExplainRequest) (trace *decide.Trace, boundary string, err error) {
	reply, err := cliapp.Call(c, "explanation of "+request.Service, donav1.NewInsightsClient(c.GRPC).Explain, request)
	if err != nil {
		return nil, "", err
	}
	trace = &decide.Trace{Service: request.Service, Version: reply.Version, FlagsOnly: reply.Decision == ""}
	for _, s := range reply.Stages {
		trace.Stages = append(trace.Stages, decide.Stage{Name: s.Name, Result: s.Result, Detail: s.Detail})
	}
	trace.Stages = slices.Insert(trace.Stages, 0, boundaryStage(reply))
	e := reply.GetEndpoint()
	trace.Result = decide.Explanation{
		Kind: kindNamed(reply.Decision), Flag: reply.Flag, Error: reply.Error, Variant: e.GetVariant(),
		Endpoint: decide.Endpoint{ID: e.GetId(), Address: e.GetAddress(), Variant: e.GetVariant(), Region: e.GetRegion(), Zone: e.GetZone()},
	}
	return trace, reply.Boundary, nil
}

func boundaryStage(reply *donav1.ExplainReply) decide.Stage {
	if reply.Unplaced {
		return decide.Stage{Name: "boundary", Result: fmt.Sprintf("unknown: region %s is not defined, so its callers get no endpoint unless a network places them", reply.CallerRegion)}
	}
	if reply.Boundary == "" {
		return decide.Stage{Name: "boundary", Result: fmt.Sprintf("none restricts calls from %s to this service", reply.CallerRegion)}
	}
	return decide.Stage{Name: "boundary", Result: fmt.Sprintf("%s: a caller in %s gets only the endpoints inside it", reply.Boundary, reply.CallerRegion)}
}

// assumedBoundaryStage is for an explanation without a caller's region, while boundaries apply.
var assumedBoundaryStage = decide.Stage{Name: "boundary", Result: "none is assumed; pass --caller-region to apply one",
	Detail: []string{"a caller gets no endpoint unless it declares a defined region, or a network places it"}}

// kindNamed is the inverse of [decide.Kind.String].
func kindNamed(name string) (kind decide.Kind) {
	for kind.String() != name && kind.String() != "unknown" {
		kind++
	}
	return kind
}
