package dona

import (
	"context"
	"time"

	"github.com/dodona-project/dodona/internal/client"
)

// Pick is the endpoint selected for one request. It counts as a call in flight until you call
// Done, Abandon or Cancel. Do that on one copy only. It is not safe for concurrent use.
type Pick struct {
	Endpoint Endpoint
	Decision Decision

	call client.Call
}

// Pick selects an endpoint for a request without blocking. End the pick with [Pick.Done].
//
// It returns [ErrNoData] before the first snapshot (see [Service.Ready]) and [ErrUnit] for an
// invalid unit. If no endpoint is eligible, the error is a [*DeniedError] or an
// [*UnavailableError], and the Pick contains only the Decision. After [Client.Close], it returns
// [ErrClosed] if there are residency boundaries.
func (s *Service) Pick(ctx context.Context, req Request) (pick Pick, err error) {
	// Request and Pick are large. This wrapper is inlined, which saves copying them.
	err = (*client.Service)(s).PickInto(ctx, &req, &pick.Endpoint, &pick.Decision, &pick.call, nil)
	return
}

// Failover picks another endpoint for a request that was not sent or is safe to
// repeat. from is the failed pick's decision; add its endpoint to req.Tried. Failover
// stays in the same variant while that has an untried endpoint, then uses a variant
// with weight, then one on standby, then the last resort. Residency and quarantine always apply.
func (s *Service) Failover(ctx context.Context, req Request, from Decision) (Pick, error) {
	pick, err := s.impl().Failover(ctx, req, from)
	return Pick{Endpoint: pick.Endpoint, Decision: pick.Decision, call: pick.Call}, err
}

// Done ends the call and queues its outcome for the host. It never blocks, and does nothing if
// the pick has already ended.
func (p *Pick) Done(o Outcome) { p.call.Done(o) }

// Abandon ends a call that the caller cancelled after waiting for the endpoint. It is
// neither a success nor a failure, but a rollout counts it as a failure if the wait was
// unusually long. Report an expired deadline with Done, as a failure.
func (p *Pick) Abandon(waited time.Duration) { p.call.Abandon(waited) }

// Cancel ends a pick whose request was never sent. No outcome is reported.
func (p *Pick) Cancel() { p.call.Cancel() }
