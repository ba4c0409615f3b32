package client

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"math/bits"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// Observer has the same methods as dona.Observer, which documents them.
type Observer interface {
	Decided(ctx context.Context, o decide.Observation) (ended func(o decide.Outcome, used bool))
	Evaluated(ctx context.Context, service string, configVersion uint64, unitDigest string, f decide.FlagGave)
}

// observe tells the observer of a decision. It gets copies: nothing of a request is
// kept, so that callers may have it on their stack.
func (s *Service) observe(ctx context.Context, p *decide.Program, res decide.Result, unit string, endpoint *decide.Endpoint, d *decide.Decision) func(decide.Outcome, bool) {
	o := decide.Observation{Service: s.name, Decision: *d, Endpoint: *endpoint, Err: res.Err, UnitDigest: digestOf(unit)}
	for left := res.Missed; left != 0; left &= left - 1 {
		o.Flags = append(o.Flags, decide.FlagGave{Flag: p.Flag(int32(bits.TrailingZeros64(left))), Reason: donav1.Reason_REASON_DEFAULT})
	}
	if res.Flag >= 0 && res.Err == nil {
		o.Flags = append(o.Flags, decide.FlagGave{Flag: d.Flag, Variant: d.Variant, Reason: res.Reason})
	}
	return s.client.opts.Observer.Decided(ctx, o)
}

func digestOf(unit string) string {
	if unit == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(unit))
	return hex.EncodeToString(sum[:])
}
