package api

import (
	"cmp"
	"context"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/plugins/pins"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/lock"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// clusterPluginServer serves dona.v1.ClusterPlugins.
type clusterPluginServer struct {
	donav1.UnimplementedClusterPluginsServer

	pins     *pins.Service
	stopping <-chan struct{}
}

func newClusterPluginServer(h *HostAdmin) donav1.ClusterPluginsServer {
	if h.Pins == nil {
		return donav1.UnimplementedClusterPluginsServer{}
	}
	return &clusterPluginServer{pins: h.Pins, stopping: h.Stopping}
}

// untilStop runs a call that waits, and ends it when the host begins to stop.
func untilStop[R any](ctx context.Context, stopping <-chan struct{}, call func(context.Context) (R, error)) (R, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		select {
		case <-stopping:
			cancel(errStopping)
		case <-ctx.Done():
		}
	}()
	reply, err := call(ctx)
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return reply, err
}

func checkPluginName(field, name string) error {
	if !lock.ValidName(name) {
		return refusal.Field(field, "must be %s, got %s", lock.NameRule, limits.QuoteOrEmpty(name))
	}
	return nil
}

func checkOwnCheckerID(ctx context.Context, id string) error {
	return cmp.Or(refusal.Check("checker_id", limits.Name(id)), authz.FromContext(ctx).CheckName(identity.Checker, "checker_id", id))
}

func (s *clusterPluginServer) UploadPluginArtifact(_ context.Context, req *donav1.UploadPluginArtifactRequest) (*donav1.UploadPluginArtifactReply, error) {
	complete, err := s.pins.Upload(req)
	return &donav1.UploadPluginArtifactReply{Complete: complete}, err
}

func (s *clusterPluginServer) ChangePluginPin(ctx context.Context, req *donav1.ChangePluginPinRequest) (*donav1.ChangePluginPinReply, error) {
	return untilStop(ctx, s.stopping, func(ctx context.Context) (*donav1.ChangePluginPinReply, error) {
		field, name, change := "remove", req.GetRemove(), s.pins.Remove
		switch c := req.Change.(type) {
		case nil:
			return nil, refusal.New(refusal.Invalid, "one of install, rollback and remove is required")
		case *donav1.ChangePluginPinRequest_Install:
			return s.pins.Install(ctx, actor(ctx), c.Install, req.Force)
		case *donav1.ChangePluginPinRequest_Rollback:
			field, name, change = "rollback", c.Rollback, s.pins.Rollback
		}
		plugin := name
		if field == "rollback" {
			plugin, _, _ = strings.Cut(name, "@")
		}
		if err := checkPluginName(field, plugin); err != nil {
			return nil, err
		}
		return change(ctx, actor(ctx), name, req.Force)
	})
}

func (s *clusterPluginServer) SyncPlugins(ctx context.Context, req *donav1.SyncPluginsRequest) (*donav1.SyncPluginsReply, error) {
	if err := checkOwnCheckerID(ctx, req.CheckerId); err != nil {
		return nil, err
	}
	return untilStop(ctx, s.stopping, func(ctx context.Context) (*donav1.SyncPluginsReply, error) {
		return s.pins.SyncMember(ctx, pins.CheckerPrefix+req.CheckerId, req.Report, req.Etag)
	})
}

func (s *clusterPluginServer) ReadPluginArtifact(ctx context.Context, req *donav1.ReadPluginArtifactRequest) (reply *donav1.ReadPluginArtifactReply, err error) {
	checker := req.CheckerId != "" || authz.FromContext(ctx).ID.Kind == identity.Checker
	if err := checkOwnCheckerID(ctx, req.CheckerId); checker && err != nil {
		return nil, err
	}
	switch reply = new(donav1.ReadPluginArtifactReply); {
	case !lock.ValidDigest(req.Digest):
		err = refusal.Field("digest", "must be sha256: followed by 64 lowercase hex digits")
	case req.Offset < 0 || req.Offset > lock.MaxArtifactSize:
		err = refusal.Field("offset", "must be between 0 and %d, got %d", lock.MaxArtifactSize, req.Offset)
	case checker:
		reply.Data, err = s.pins.ReadArtifact(ctx, req.Digest, req.Offset)
	default:
		reply.Data, err = s.pins.Dir.Read(req.Digest, req.Offset)
	}
	return reply, err
}

func (s *clusterPluginServer) ListProbeConfigs(ctx context.Context, req *donav1.ListProbeConfigsRequest) (*donav1.ListProbeConfigsReply, error) {
	if err := cmp.Or(checkPluginName("name", req.Name), checkOwnCheckerID(ctx, req.CheckerId)); err != nil {
		return nil, err
	}
	uses, err := s.pins.Configs(ctx, plugins.ID{Kind: plugins.KindProbe, Name: req.Name})
	reply := &donav1.ListProbeConfigsReply{Configs: map[string]*structpb.Struct{}}
	for _, use := range uses {
		reply.Configs[use.ID] = use.Config
	}
	return reply, err
}
