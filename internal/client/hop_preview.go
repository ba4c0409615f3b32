package client

import (
	"context"
	"errors"

	"github.com/dodona-project/dodona/internal/protocol/preview"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

var errNoCanary = errors.New("no endpoint of the previewed version can serve this request")

// pickPreview picks an untried endpoint of the canary that the request's token selects.
func (h *hop) pickPreview(ctx context.Context) (Pick, error) {
	for {
		st, res, err := h.decidePreview(ctx)
		if err != nil {
			return Pick{}, err
		}
		if h.service.acquire(st, &h.request, &res, h.visit) {
			return h.pickOf(ctx, st, &res), nil
		}
	}
}

// decidePreview verifies the token and selects an endpoint. Weights, flags and the last resort do
// not apply, but residency does.
func (h *hop) decidePreview(ctx context.Context) (st *state, res decide.Result, err error) {
	s := h.service
	if s.current.Load() == nil {
		if err := h.awaitSnapshot(ctx); err != nil {
			return nil, res, err
		}
	}
	st = s.current.Load()
	p, target := st.program, s.ingress.Load().preview
	if err := preview.Verify(h.previewToken, s.signer.Key(), s.name, target); err != nil {
		return nil, res, err
	}
	// Revisit rejects a canary at 0%, so it supplies only the request's regions. Avoid then moves
	// from any endpoint of the canary to an eligible one.
	res = p.Revisit(&h.request, false, func(string) bool { return false })
	for i := range int32(p.Endpoints()) {
		if p.Endpoint(i).Variant == target.Variant {
			res.Endpoint = i
			p.Avoid(&h.request, &res, nil)
			break
		}
	}
	if res.Load == nil {
		return nil, res, errNoCanary
	}
	return st, res, nil
}
