package client

import (
	"context"
	"errors"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// firstSnapshot is how long the first request to a service waits for a snapshot.
const firstSnapshot = hostFirst + 500*time.Millisecond

// ErrNoCanary means that [Service.PickCanary] has found no eligible endpoint.
var ErrNoCanary = errors.New("no endpoint of the previewed version can serve this request")

// Affinity keeps a caller on one endpoint of a variant.
type Affinity interface {
	// Prefer returns res, or res moved by [decide.Program.Prefer]. A pointer would make every
	// decision allocate.
	Prefer(p *decide.Program, res decide.Result) decide.Result
}

// AwaitSnapshot waits briefly for the first snapshot, for a request that has found none. It reports
// the request as unroutable if none arrives.
func (s *Service) AwaitSnapshot(ctx context.Context) error {
	if s.denial.Load() != nil {
		s.client.reporter.Unroutable(s.name)
		return s.noData()
	}
	ctx, cancel := context.WithTimeout(ctx, firstSnapshot)
	defer cancel()
	err := s.Ready(ctx)
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		s.client.reporter.Unroutable(s.name)
	}
	return err
}

// PickVariant picks an endpoint of the variant that matches, as [decide.Program.Revisit] does.
// The service must have a snapshot.
func (s *Service) PickVariant(ctx context.Context, req *decide.Request, affinity Affinity, fallback bool, matches func(variant string) bool) (pick Pick, ok bool) {
	st := s.current.Load()
	res := st.program.Revisit(req, fallback, matches)
	if res.Load == nil || s.client.stopped.Load() {
		return pick, false
	}
	if !s.acquire(st, req, &res, affinity) {
		return s.PickVariant(ctx, req, affinity, fallback, matches)
	}
	return s.pickOf(ctx, st, req, &res), true
}

// PickCanary picks an untried endpoint of the running rollout's canary, if allow returns nil for it.
// Weights, flags and the last resort do not apply, but residency does. allow must reject a nil target.
func (s *Service) PickCanary(ctx context.Context, req *decide.Request, affinity Affinity, allow func(*donav1.PreviewTarget) error) (Pick, error) {
	for {
		st, res, err := s.decideCanary(ctx, req, allow)
		if err != nil {
			return Pick{}, err
		}
		if s.acquire(st, req, &res, affinity) {
			return s.pickOf(ctx, st, req, &res), nil
		}
		if s.client.stopped.Load() {
			return Pick{}, ErrClosed
		}
	}
}

// Canary returns the variant or the error that PickCanary would, without starting a call.
func (s *Service) Canary(ctx context.Context, req *decide.Request, allow func(*donav1.PreviewTarget) error) (variant string, err error) {
	st, res, err := s.decideCanary(ctx, req, allow)
	if err != nil {
		return "", err
	}
	return st.program.Endpoint(res.Endpoint).Variant, nil
}

func (s *Service) decideCanary(ctx context.Context, req *decide.Request, allow func(*donav1.PreviewTarget) error) (st *state, res decide.Result, err error) {
	if s.current.Load() == nil {
		if err := s.AwaitSnapshot(ctx); err != nil {
			return nil, res, err
		}
	}
	st = s.current.Load()
	p, target := st.program, s.Settings().Preview
	if err := allow(target); err != nil {
		return nil, res, err
	}
	// Revisit rejects a canary at 0%, so it supplies only the request's regions. Avoid then moves
	// from any endpoint of the canary to an eligible one.
	res = p.Revisit(req, false, func(string) bool { return false })
	for i := range int32(p.Endpoints()) {
		if p.Endpoint(i).Variant == target.Variant {
			res.Endpoint = i
			p.Avoid(req, &res, nil)
			break
		}
	}
	if res.Load == nil {
		return nil, res, ErrNoCanary
	}
	return st, res, nil
}

// pickOf completes a decision whose endpoint has been acquired.
func (s *Service) pickOf(ctx context.Context, st *state, req *decide.Request, res *decide.Result) (pick Pick) {
	p := st.program
	if res.View.Constrained() {
		s.client.reporter.Decision(p, res, "", req.ID) // for the residency audit
	}
	pick = Pick{Endpoint: p.Endpoint(res.Endpoint), Call: Call{service: s, program: p, index: res.Endpoint, load: res.Load}}
	pick.Decision = decide.Decision{Kind: res.Kind, Variant: pick.Endpoint.Variant, Reason: res.Reason, ConfigVersion: p.Version(), Stale: st.stale}
	if s.client.opts.Observer != nil {
		pick.ended = s.observe(ctx, p, *res, req.Unit, &pick.Endpoint, &pick.Decision)
	}
	return pick
}
