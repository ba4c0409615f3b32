package api

import (
	"context"

	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// callersServer serves dona.v1.Callers.
type callersServer struct {
	donav1.UnimplementedCallersServer
	c *ControlPlane
}

func (s *callersServer) ListMissingCallers(ctx context.Context, req *donav1.ListMissingCallersRequest) (reply *donav1.ListMissingCallersReply, err error) {
	err = s.c.Store.View(ctx, func(tx store.ReadTx) (err error) {
		reply, err = callerledger.ListMissing(tx, req)
		return err
	})
	return reply, err
}

func (s *callersServer) ForgetCallers(ctx context.Context, req *donav1.ForgetCallersRequest) (*donav1.ForgetCallersReply, error) {
	return s.c.Presence.Forget(ctx, actor(ctx), req)
}

func (s *callersServer) ListMissingPods(ctx context.Context, req *donav1.ListMissingPodsRequest) (*donav1.ListMissingPodsReply, error) {
	if err := checkSource(ctx, req.Source, ""); err != nil {
		return nil, err
	}
	reply := new(donav1.ListMissingPodsReply)
	return reply, s.c.Store.View(ctx, func(tx store.ReadTx) (err error) {
		reply.Pods, err = callerledger.ListMissingPods(tx)
		return err
	})
}

func (s *callersServer) ReportDeletedPods(ctx context.Context, req *donav1.ReportDeletedPodsRequest) (*donav1.ReportDeletedPodsReply, error) {
	if err := checkSource(ctx, req.Source, ""); err != nil {
		return nil, err
	}
	ended, err := s.c.Presence.EndPods(ctx, req.Pods)
	return &donav1.ReportDeletedPodsReply{Ended: ended}, err
}
