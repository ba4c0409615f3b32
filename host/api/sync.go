package api

import (
	"cmp"
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// syncServer serves dona.v1.EndpointSync.
type syncServer struct {
	donav1.UnimplementedEndpointSyncServer
	c *ControlPlane
}

func (s *syncServer) SyncEndpoints(ctx context.Context, req *donav1.SyncEndpointsRequest) (*donav1.SyncEndpointsReply, error) {
	if err := cmp.Or(checkChanges(req), checkProblems(req.Problems), refusal.Check("replica", limits.Text(req.Replica, limits.SyncTextBytes)), checkSource(ctx, req.Source, req.Service)); err != nil {
		return nil, err
	}
	return s.c.Plane.Sync(ctx, req)
}

func (s *syncServer) ListSyncedEndpoints(ctx context.Context, req *donav1.ListSyncedEndpointsRequest) (*donav1.ListSyncedEndpointsReply, error) {
	reply, more, err := readBatch(ctx, "more_services", req.Service, req.MoreServices, pageReaders, func(service string) (*donav1.ListSyncedEndpointsReply, error) {
		return s.listSynced(ctx, req.Source, service)
	})
	if err != nil {
		return nil, err
	}
	reply.More = more
	return reply, nil
}

func (s *syncServer) listSynced(ctx context.Context, source, service string) (*donav1.ListSyncedEndpointsReply, error) {
	if err := checkSource(ctx, source, service); err != nil {
		return nil, err
	}
	reply := new(donav1.ListSyncedEndpointsReply)
	return reply, s.c.Store.View(ctx, func(tx store.ReadTx) (err error) {
		if service == "" {
			reply.Services, err = s.c.Plane.SyncedServices(tx, source)
		} else {
			reply.Endpoints, err = s.c.Plane.SyncedEndpoints(tx, source, service)
		}
		return err
	})
}

func (s *syncServer) SyncVariants(ctx context.Context, req *donav1.SyncVariantsRequest) (*donav1.VariantStatus, error) {
	if err := cmp.Or(
		refusal.Check("service", limits.Service(req.Service)),
		refusal.Check("revision", limits.Text(req.Revision, limits.SyncTextBytes)),
		checkVariant("stable", req.Stable), checkVariant("canary", cmp.Or(req.Canary, req.Stable)),
		checkSource(ctx, req.Source, req.Service),
	); err != nil {
		return nil, err
	}
	const maxControlBytes, fullShare = 32 << 10, 10_000
	switch {
	case req.Canary.GetName() == req.Stable.Name:
		return nil, refusal.Field("canary.name", "must differ from stable.name")
	case proto.Size(req.Control) > maxControlBytes:
		return nil, refusal.Field("control", "must be at most %d bytes", maxControlBytes)
	case req.ShareLimit > fullShare:
		return nil, refusal.Field("share_limit", "must be at most %d, got %d", fullShare, req.ShareLimit)
	}
	return s.c.Rollouts.SyncVariants(ctx, actor(ctx), req, func(tx store.Tx) error {
		return s.c.Plane.DefaultToAutomatic(tx, req.Service, actor(ctx), req.Stable.Name, req.Canary.GetName())
	})
}

func checkVariant(field string, v *donav1.SyncedVariant) error {
	return cmp.Or(refusal.Check(field+".name", limits.Name(v.GetName())), refusal.Check(field+".image", limits.Text(v.GetImage(), limits.SyncTextBytes)))
}

// checkSource validates and authorizes a source and an optional service.
func checkSource(ctx context.Context, source, service string) error {
	if err := refusal.Check("service", limits.Service(service)); err != nil && service != "" {
		return err
	}
	if err := refusal.Check("source", limits.Name(source)); err != nil {
		return err
	}
	return authz.FromContext(ctx).CheckName(identity.Controller, "source", source)
}

func checkChanges(req *donav1.SyncEndpointsRequest) error {
	switch n := len(req.Put) + len(req.Remove); {
	case n > limits.SyncChanges:
		return refusal.Field("put", "and remove have %d entries: the limit is %d", n, limits.SyncChanges)
	case n > 0 && req.Service == "":
		return refusal.Field("service", "is required with put or remove")
	}
	seen := map[string]bool{}
	checkID := func(id string) error {
		if seen[id] {
			return fmt.Errorf("repeats %s", limits.Quote(id))
		}
		seen[id] = true
		return limits.ID(id)
	}
	for i, e := range req.Put {
		at := fmt.Sprintf("put[%d].", i)
		if err := cmp.Or(
			refusal.Check(at+"id", checkID(e.Id)),
			refusal.Check(at+"address", limits.Address(e.Address)),
			refusal.Check(at+"variant", limits.Name(e.Variant)),
			refusal.Check(at+"region", limits.OptionalName(e.Region)),
			refusal.Check(at+"zone", limits.OptionalName(e.Zone)),
		); err != nil {
			return err
		}
	}
	for i, id := range req.Remove {
		if err := refusal.Check(fmt.Sprintf("remove[%d]", i), checkID(id)); err != nil {
			return err
		}
	}
	return nil
}

func checkProblems(problems []string) error {
	if len(problems) > limits.SyncProblems {
		return refusal.Field("problems", "has %d entries: the limit is %d", len(problems), limits.SyncProblems)
	}
	for i, problem := range problems {
		if err := refusal.Check(fmt.Sprintf("problems[%d]", i), limits.Text(problem, limits.SyncProblemBytes)); err != nil {
			return err
		}
	}
	return nil
}
