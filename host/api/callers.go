package api

import (
	"context"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/api/admission"
	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// sharingServer serves dona.v1.Sharing.
type sharingServer struct {
	donav1.UnimplementedSharingServer
	c       *ControlPlane
	revoked atomic.Pointer[revokedList]
}

// revokedList is one immutable version of the revocations, which all streams share.
type revokedList struct {
	identities []*donav1.RevokedIdentity
	replaced   chan struct{}
}

func newSharingServer(c *ControlPlane, revocations Revocations) *sharingServer {
	s := &sharingServer{c: c}
	initial := &revokedList{replaced: make(chan struct{})}
	s.revoked.Store(initial)
	if list, ok := revocations.(*identity.Revocations); ok {
		list.Follow(func(identities []*donav1.RevokedIdentity) {
			next := &revokedList{identities: identities, replaced: make(chan struct{})}
			close(s.revoked.Swap(next).replaced)
		})
	}
	return s
}

// WatchCallers streams the callers that a service admits.
func (s *sharingServer) WatchCallers(req *donav1.WatchCallersRequest, stream donav1.Sharing_WatchCallersServer) error {
	ctx := stream.Context()
	if err := refusal.Check("service", limits.Service(req.Service)); err != nil {
		return err
	}
	if err := authz.FromContext(ctx).CheckName(identity.Service, "service", req.Service); err != nil {
		return err
	}
	server := &watch{service: req.Service, reread: make(chan struct{}, 1)}
	s.c.watches.add(server) // before the read, so that no change is missed
	defer s.c.watches.remove(server)
	access, stale, err := s.c.readSharing(ctx, req.Service)
	if err != nil {
		return err
	}
	port, portStale, err := s.c.ports.read(ctx, s.c.Store, req.Service, s.c.Plane.Connections.PortRules)
	if err != nil {
		return err
	}
	stale = stale || portStale
	var sent *donav1.CallerList
	for {
		revoked := s.revoked.Load()
		list := &donav1.CallerList{Service: req.Service, Consumers: access.Consumers(req.Tcp), Revoked: revoked.identities, Stale: stale}
		list.Plaintext, list.HealthRequests = port.Plaintext, port.HealthRequests
		if req.Tcp {
			list.Tcp = port.TCP
		}
		silent, silentReplaced := s.c.Plane.SilentCertificates.Of(list.Consumers)
		list.SilentCertificates = silent
		if !proto.Equal(sent, list) {
			if err := stream.Send(list); err != nil {
				return err
			}
			sent = list
		}
		if stale {
			return admission.ErrStoreDown
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-s.c.Stopping:
			return errStopping
		case <-revoked.replaced:
		case <-silentReplaced:
		case <-server.reread:
			if current, known := s.c.sharings.get(req.Service); known {
				access = current
			}
			if current, known := s.c.ports.get(req.Service); known {
				port = current
			}
		}
	}
}

// ChangeConsumers adds consumers to a sharing rule, and removes others.
func (s *sharingServer) ChangeConsumers(ctx context.Context, req *donav1.ChangeConsumersRequest) (*donav1.ChangeConsumersReply, error) {
	change := func(p *service.Plane) error { return service.NewSharer(p).ChangeConsumers(ctx, actor(ctx), req) }
	return &donav1.ChangeConsumersReply{}, s.c.changeGuarded(ctx, req, change)
}
