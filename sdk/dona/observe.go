package dona

import (
	"context"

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

// What an [Observer] receives. The fields are documented in package [decide].
type (
	// Observation describes a routing decision.
	Observation = decide.Observation
	// FlagGave is the result of one flag.
	FlagGave = decide.FlagGave
)

// WithObserver sets an observer, which adds its own time and some allocations to each decision.
func WithObserver(o Observer) Option { return func(opts *options) { opts.Observer = o } }
