package cli_test

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// fakeCallers returns its replies in order, and repeats the last. The fake host's lock guards it.
type fakeCallers struct {
	donav1.UnimplementedCallersServer
	replies []*donav1.ListMissingCallersReply
}

func (f *fakeCallers) ListMissingCallers(context.Context, *donav1.ListMissingCallersRequest) (*donav1.ListMissingCallersReply, error) {
	if len(f.replies) == 0 {
		return nil, status.Error(codes.Unimplemented, "unknown service dona.v1.Callers")
	}
	reply := f.replies[0]
	if len(f.replies) > 1 {
		f.replies = f.replies[1:]
	}
	return reply, nil
}

func (f *fakeCallers) ForgetCallers(context.Context, *donav1.ForgetCallersRequest) (*donav1.ForgetCallersReply, error) {
	return &donav1.ForgetCallersReply{Callers: f.replies[0].GetCallers(), Total: f.replies[0].GetTotal()}, nil
}
