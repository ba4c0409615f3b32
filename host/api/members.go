package api

import (
	"context"
	"fmt"

	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/pool/members"
	"github.com/dodona-project/dodona/internal/spec/limits"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// membersServer serves controlplane.v1.Members.
type membersServer struct {
	controlplanev1.UnimplementedMembersServer

	registry members.Registry
}

func newMembersServer(h *HostAdmin) *membersServer {
	return &membersServer{registry: members.Registry{Store: h.Store, Actions: h.Actions, Audit: h.Audit}}
}

func (s *membersServer) ListMembers(ctx context.Context, _ *controlplanev1.ListMembersRequest) (*controlplanev1.ListMembersResponse, error) {
	list, err := s.registry.List(ctx)
	permitted := callerMay(ctx, controlplanev1.Members_ForgetMembers_FullMethodName)
	for _, m := range list {
		m.CanForget = permitted && members.Absent(m.State)
	}
	return &controlplanev1.ListMembersResponse{Members: list}, err
}

func (s *membersServer) ForgetMembers(ctx context.Context, req *controlplanev1.ForgetMembersRequest) (*controlplanev1.ForgetMembersResponse, error) {
	if req.All == (len(req.Ids) > 0) {
		return nil, refusal.Field("ids", "must be set if all is not, and empty if it is")
	}
	for i, id := range req.Ids {
		if err := refusal.Check(fmt.Sprintf("ids[%d]", i), limits.Name(id)); err != nil {
			return nil, err
		}
	}
	forgotten, err := s.registry.Forget(ctx, actor(ctx), req.Ids)
	return &controlplanev1.ForgetMembersResponse{Forgotten: forgotten}, err
}

func (s *membersServer) CheckerHeartbeat(ctx context.Context, req *controlplanev1.CheckerHeartbeatRequest) (*controlplanev1.CheckerHeartbeatResponse, error) {
	if err := checkChecker(req.CheckerId, req.InstanceId); err != nil {
		return nil, err
	}
	if err := refusal.Check("process", limits.ID(req.Process)); err != nil {
		return nil, err
	}
	if err := refusal.Check("version", limits.Text(req.Version, limits.NameLen)); err != nil {
		return nil, err
	}
	if err := authz.FromContext(ctx).CheckName(identity.Checker, "checker_id", req.CheckerId); err != nil {
		return nil, err
	}
	return &controlplanev1.CheckerHeartbeatResponse{}, s.registry.Heartbeat(ctx, req)
}
