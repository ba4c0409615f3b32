package cli_test

import (
	"context"
	"maps"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/protocol"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// ListServiceSummaries has one service on each page, with the fields of every view.
func (f *fakeHost) ListServiceSummaries(_ context.Context, r *donav1.ListServiceSummariesRequest) (*donav1.ListServiceSummariesReply, error) {
	reply := &donav1.ListServiceSummariesReply{View: r.View}
	names := slices.Sorted(maps.Keys(f.services))
	first, _ := slices.BinarySearch(names, r.PageToken)
	if first == len(names) {
		return reply, nil
	}
	s := f.services[names[first]]
	brief := &donav1.BriefStatus{
		Version: s.Config.Version, Endpoints: uint32(len(s.Config.Endpoints)), Flags: uint32(len(s.Config.Flags)),
		Weights: s.Config.Weights, Alarms: s.GetHealth().GetAlarms(),
	}
	reply.Services = []*donav1.ServiceSummary{{Service: names[first], Rollout: s.Rollout, Status: brief, Ingresses: s.Ingresses}}
	if names[first] == f.corrupt {
		reply.Services = []*donav1.ServiceSummary{{Service: f.corrupt, Error: "corrupt"}}
	}
	if first+1 < len(names) {
		reply.NextPageToken = names[first+1]
	}
	return reply, nil
}

// Export answers none of more_services.
func (f *fakeHost) Export(_ context.Context, r *donav1.ExportRequest) (*donav1.ExportReply, error) {
	if r.Service != f.corrupt {
		_, err := f.known(r.Service)
		return &donav1.ExportReply{Content: "service: " + r.Service + "\n"}, err
	}
	failure, err := status.New(codes.Internal, "a required record is corrupt").WithDetails(protocol.ErrorDetail("", protocol.CorruptRecord))
	if err != nil {
		return nil, err
	}
	return nil, failure.Err()
}

func (f *fakeHost) ListRegions(context.Context, *donav1.ListRegionsRequest) (*donav1.ListRegionsReply, error) {
	return &donav1.ListRegionsReply{}, nil
}
