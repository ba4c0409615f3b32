package dona

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"math/bits"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// Observer receives decisions and outcomes for telemetry; package donaotel implements it. Its
// methods run on the request path, so they must not block and must be safe for concurrent use.
type Observer interface {
	// Decided is called after each routing decision. If the decision has no error and ended is
	// not nil, ended is called when the pick ends; used is false after Cancel or Abandon.
	Decided(ctx context.Context, o Observation) (ended func(o Outcome, used bool))
	// Evaluated is called after each Service.Flag that found the flag.
	Evaluated(ctx context.Context, service string, configVersion uint64, unitDigest string, f FlagGave)
}

// Observation describes a routing decision to an [Observer].
type Observation struct {
	Service    string
	Decision   Decision
	Endpoint   Endpoint   // zero if Err is set
	Err        error      // why no endpoint was selected
	UnitDigest string     // SHA-256 of the unit in hex; empty without a unit
	Flags      []FlagGave // the flags that did not match (among the first 64), then the deciding flag
}

// FlagGave is the result of one flag, as reported to an [Observer].
type FlagGave struct {
	Flag    string
	Variant string // empty = none
	Reason  donav1.Reason
}

// WithObserver sets an observer, which adds its own time and some allocations to each decision.
func WithObserver(o Observer) Option { return func(opts *options) { opts.observer = o } }

// observe tells the observer of a decision. It gets copies: nothing of a request is
// kept, so that callers may have it on their stack.
func (s *Service) observe(ctx context.Context, p *decide.Program, res decide.Result, unit string, pick Pick) func(Outcome, bool) {
	o := Observation{Service: s.name, Decision: pick.Decision, Endpoint: pick.Endpoint, Err: res.Err, UnitDigest: digestOf(unit)}
	for left := res.Missed; left != 0; left &= left - 1 {
		o.Flags = append(o.Flags, FlagGave{Flag: p.Flag(int32(bits.TrailingZeros64(left))), Reason: donav1.Reason_REASON_DEFAULT})
	}
	if res.Flag >= 0 && res.Err == nil {
		o.Flags = append(o.Flags, FlagGave{Flag: pick.Decision.Flag, Variant: pick.Decision.Variant, Reason: res.Reason})
	}
	return s.client.opts.observer.Decided(ctx, o)
}

func digestOf(unit string) string {
	if unit == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(unit))
	return hex.EncodeToString(sum[:])
}
