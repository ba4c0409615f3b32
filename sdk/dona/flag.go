package dona

import (
	"context"
	"errors"
	"fmt"

	"github.com/dodona-project/dodona/internal/routing/bucket"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// ErrNoFlag means that the service has no flag with that key, or that the host does not send it to
// this caller because it is server-only or depends on such a flag.
var ErrNoFlag = decide.ErrNoFlag

// ErrUnit means that a request's Unit is longer than 1,024 bytes or contains a zero byte.
var ErrUnit = bucket.ErrUnit

// Evaluation is the result of one flag, independent of other routing flags and of the weights.
type Evaluation struct {
	Variant       string        // empty if the flag selects no usable variant
	Reason        donav1.Reason // TARGETING_MATCH, SPLIT, DEFAULT, DISABLED or ERROR
	Everyone      bool          // no rule matched, and all such requests get this variant
	Ruled         bool          // the flag has targeting rules or prerequisites
	Problem       string        // the cause of REASON_ERROR
	Broken        bool          // the error is that this client cannot evaluate the flag's definition
	ConfigVersion uint64        // version of the snapshot that was used
	Stale         bool          // the client is not in sync with any host
	Value         *Value        // value flags only; its methods accept nil, as in e.Value.Bool(false)
}

// Value is the value of a value flag. Its methods are documented at [decide.Value].
type Value = decide.Value

// FlagFingerprints maps each flag to a number that changes when a new snapshot can change
// the flag's results. It is nil until there is a snapshot. See Changed.
func (s *Service) FlagFingerprints() map[string]uint64 {
	if st := s.current.Load(); st != nil {
		return st.program.FlagFingerprints()
	}
	return nil
}

// Flag evaluates one flag without blocking, and records an exposure if the request has a unit.
// A routing flag never returns a variant that is quarantined or has no eligible endpoint.
// Errors include [ErrNoFlag], [ErrNoData] and [ErrUnit].
func (s *Service) Flag(ctx context.Context, key string, req Request) (Evaluation, error) {
	if err := ctx.Err(); err != nil {
		return Evaluation{}, err
	}
	st := s.current.Load()
	if st == nil {
		return Evaluation{}, s.noData()
	}
	out := Evaluation{ConfigVersion: st.program.Version(), Stale: st.stale}
	res, err := st.program.EvaluateFlag(key, &req)
	if errors.Is(err, ErrNoFlag) && s.client.opts.callerService != s.name {
		err = fmt.Errorf("%w; if it is server-only, it goes only to that service and to the consumers that dona share set names", err)
	}
	if err != nil {
		return out, fmt.Errorf("flag %.130q of service %s: %w", key, s.name, err)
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
	if o := s.client.opts.observer; o != nil {
		o.Evaluated(ctx, s.name, out.ConfigVersion, digestOf(req.Unit), FlagGave{Flag: key, Variant: res.Variant, Reason: res.Reason})
	}
	out.Variant, out.Reason, out.Everyone, out.Ruled = res.Variant, res.Reason, res.Everyone, res.Ruled
	out.Problem, out.Broken, out.Value = res.Why, res.Broken, res.Value
	return out, nil
}
