package dona

import (
	"context"

	"github.com/dodona-project/dodona/internal/client"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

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

// Flag evaluates one flag without blocking, and records an exposure if the request has a unit.
// A routing flag never returns a variant that is quarantined or has no eligible endpoint.
// Errors include [ErrNoFlag], [ErrNoData] and [ErrUnit].
func (s *Service) Flag(ctx context.Context, key string, req Request) (e Evaluation, err error) {
	// Request and Evaluation are large. This wrapper is inlined, which saves copying them.
	err = (*client.Service)(s).FlagInto(ctx, key, &req, (*client.Evaluation)(&e))
	return
}

// FlagFingerprints maps each flag to a number that changes when a new snapshot can change
// the flag's results. It is nil until there is a snapshot. See Changed.
func (s *Service) FlagFingerprints() map[string]uint64 { return s.impl().FlagFingerprints() }
