package client

import (
	"context"
	"errors"
	"fmt"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// Evaluation has the same fields as dona.Evaluation, which documents them.
type Evaluation struct {
	Variant       string
	Reason        donav1.Reason
	Everyone      bool
	Ruled         bool
	Problem       string
	Broken        bool
	ConfigVersion uint64
	Stale         bool
	Value         *decide.Value
}

// FlagFingerprints implements dona.Service.FlagFingerprints, which documents it.
func (s *Service) FlagFingerprints() map[string]uint64 {
	if st := s.current.Load(); st != nil {
		return st.program.FlagFingerprints()
	}
	return nil
}

// FlagInto implements dona.Service.Flag, which documents it. out must be zero.
func (s *Service) FlagInto(ctx context.Context, key string, req *decide.Request, out *Evaluation) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	st := s.current.Load()
	if st == nil {
		return s.noData()
	}
	out.ConfigVersion, out.Stale = st.program.Version(), st.stale
	res, err := st.program.EvaluateFlag(key, req)
	if errors.Is(err, decide.ErrNoFlag) && s.client.opts.CallerService != s.name {
		err = fmt.Errorf("%w; if it is server-only, it goes only to that service and to the consumers that dona share set names", err)
	}
	if err != nil {
		return fmt.Errorf("flag %.130q of service %s: %w", key, s.name, err)
	}
	if res.TypeErrors != 0 {
		s.attributeErrors.Add(uint64(res.TypeErrors))
	}
	switch res.Reason {
	case donav1.Reason_REASON_DISABLED, donav1.Reason_REASON_ERROR:
	default:
		if req.Unit != "" {
			s.client.reporter.Evaluation(st.program, &res, req.Unit)
		}
	}
	if o := s.client.opts.Observer; o != nil {
		o.Evaluated(ctx, s.name, out.ConfigVersion, digestOf(req.Unit), decide.FlagGave{Flag: key, Variant: res.Variant, Reason: res.Reason})
	}
	out.Variant, out.Reason, out.Everyone, out.Ruled = res.Variant, res.Reason, res.Everyone, res.Ruled
	out.Problem, out.Broken, out.Value = res.Why, res.Broken, res.Value
	return nil
}
