package api

import (
	"cmp"
	"context"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/pages"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/preview"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

type previewsServer struct {
	donav1.UnimplementedPreviewsServer
	c *ControlPlane
}

func (s *previewsServer) CreatePreview(ctx context.Context, req *donav1.CreatePreviewRequest) (reply *donav1.Preview, err error) {
	if err := cmp.Or(
		refusal.Check("service", limits.Service(req.Service)),
		refusal.Check("variant", limits.OptionalName(req.Variant)),
	); err != nil {
		return nil, err
	}
	err = s.c.Store.View(ctx, func(tx store.ReadTx) (err error) {
		reply, err = s.describe(tx, req)
		return err
	})
	if err != nil {
		return nil, err
	}
	entry := audit.Entry{Kind: "preview.create", Actor: actor(ctx), Detail: map[string]string{"id": reply.RolloutId, "variant": reply.Variant}}
	return reply, s.c.Store.Update(ctx, store.Hard, func(tx store.Tx) error { return s.c.Audit.Append(tx, req.Service, entry) })
}

// describe signs the token from the snapshot, by which proxies will verify it.
func (s *previewsServer) describe(tx store.ReadTx, req *donav1.CreatePreviewRequest) (*donav1.Preview, error) {
	built, err := s.c.Plane.Build(tx, req.Service, nil)
	if err != nil {
		return nil, err
	}
	target := built.Config.Preview
	switch {
	case target == nil:
		return nil, refusal.New(refusal.Precondition, "%s has no running rollout to preview", req.Service)
	case req.Variant != "" && req.Variant != target.Variant:
		return nil, refusal.New(refusal.Precondition, "the canary of %s is %s, not %s", req.Service, target.Variant, req.Variant)
	}
	site, siteErr := pages.RegisteredOrigin(tx, req.Service)
	older, olderErr := s.c.Watchers.WithoutPreviews(tx, req.Service)
	return &donav1.Preview{
		Service: req.Service, Variant: target.Variant, RolloutId: target.RolloutId,
		Token: preview.Token(built.Config.CookieKey, req.Service, target),
		Site:  site, OlderCallers: uint32(older),
	}, cmp.Or(siteErr, olderErr)
}
