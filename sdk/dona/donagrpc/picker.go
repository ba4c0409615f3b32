package donagrpc

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/internal/client/mtls"
	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/sdk/dona"
)

// picker decides calls over the connections as they were when it was made. The
// decision itself is always by the newest snapshot.
type picker struct {
	*found
	byTarget map[target]*connection
	ready    int      // of them, those that were connected when the picker was made
	away     []string // ids of endpoints that were not, when they are few

	once sync.Once
	down map[string][]string // by variant; see allDown
}

// When many are away, which is so at the start and when a network is cut, they are
// found by picking them.
const (
	maxAway = 32 // endpoints left out beforehand: each costs a comparison for each one picked
	turns   = 32 // decisions for one attempt of a call, when more are away
)

// replacement stands for a connection that the balancer is about to open.
var replacement = &connection{}

// connection returns the connection to an endpoint, or nil if the picker has none.
func (p *picker) connection(e *dona.Endpoint) *connection {
	c := p.byTarget[p.targetOf(e)]
	if c != nil && c.created < p.calls.Returns.Last(e.Address) {
		return replacement
	}
	return c
}

// allDown returns the IDs of a variant's endpoints whose connection has failed.
func (p *picker) allDown(variant string) []string {
	p.once.Do(func() {
		p.down = map[string][]string{}
		for i := range p.endpoints {
			e := &p.endpoints[i]
			if c := p.connection(e); c != nil && c.failed.Load() {
				p.down[e.Variant] = append(p.down[e.Variant], e.ID)
			}
		}
	})
	return p.down[variant]
}

// Pick decides one attempt of a call. Errors without a status let calls that wait
// for readiness wait, and end others with UNAVAILABLE.
func (p *picker) Pick(info balancer.PickInfo) (balancer.PickResult, error) {
	req := p.config.Request(info.Ctx, info.FullMethodName)
	h := p.rpcs.resume(info.Ctx)
	if len(h.tried) > 0 {
		retry := req
		retry.Tried = slices.Concat(req.Tried, h.tried)
		if result, err := p.pick(info, retry, &h); !unavailable(err) {
			return result, err
		}
		// Every connected endpoint was tried, so allow one to be tried again.
	}
	return p.pick(info, req, &h)
}

func (p *picker) pick(info balancer.PickInfo, req dona.Request, h *history) (balancer.PickResult, error) {
	ctx, parked := info.Ctx, h.parked
	h.parked = nil
	pick, err := p.decide(ctx, req, parked, len(h.tried) > 0)
	if err != nil {
		err = pickError(err)
	} else if err = p.skipFailed(ctx, req, &pick, h); err == nil {
		if at := p.connected(ctx, req, &pick); at != nil {
			unpark(parked)
			over := at.socket.Load()
			if err := p.checkDirect(over, &req, &pick); err != nil {
				return balancer.PickResult{}, err
			}
			return balancer.PickResult{SubConn: at.sub, Done: p.start(info, &pick, over).onDone, Metadata: p.unitMetadata(req.Unit, at, &pick.Endpoint)}, nil
		}
		p.park(ctx, &pick, parked)
		return balancer.PickResult{}, balancer.ErrNoSubConnAvailable
	}
	unpark(parked)
	return balancer.PickResult{}, err
}

// checkDirect cancels a pick that is restricted to some regions, unless its socket leads to the endpoint.
func (p *picker) checkDirect(over *socket, req *dona.Request, pick *client.Pick) error {
	if over == nil || !over.detour {
		return nil
	}
	hasRegions := len(req.Regions) > 0 || len(req.IngressRegions) > 0
	if !hasRegions && !p.calls.Restricted.Load() {
		return nil
	}
	pick.Cancel()
	return status.Errorf(codes.PermissionDenied, "the dialer of grpc.WithContextDialer or grpc.WithDialer connects to %s instead of the endpoint %s, "+
		"which data residency does not allow", over.RemoteAddr(), pick.Endpoint.Address)
}

// unitMetadata also sends an empty unit, which overrides one that the application has copied
// from an incoming call.
func (p *picker) unitMetadata(value string, at *connection, e *dona.Endpoint) metadata.MD {
	stripsUnit := at.isMTLS && e.MTLS // before the application sees it
	if !p.forwardsUnit && !stripsUnit {
		return nil
	}
	return metadata.MD{protocol.UnitMetadataKey: {protocol.EncodeUnit(value)}}
}

// decide keeps a parked call's pick while its snapshot is current. Deciding again
// would move waiting calls off a variant that cannot connect, without a trace.
func (p *picker) decide(ctx context.Context, req dona.Request, parked *call, retry bool) (client.Pick, error) {
	if parked != nil {
		if parked.pick.Decision.ConfigVersion == p.service.Status().Version {
			return parked.pick, nil
		}
		parked.pick.Cancel()
	}
	pick, err := p.service.Pick(ctx, req)
	if retry && unavailable(err) {
		return p.service.Failover(ctx, req, pick.Decision)
	}
	return pick, err
}

// skipFailed replaces a pick whose connection has failed. A variant with no other
// connection is charged with one failure per RPC.
func (p *picker) skipFailed(ctx context.Context, req dona.Request, pick *client.Pick, h *history) error {
	for turn := 0; ; turn++ {
		at := p.connection(&pick.Endpoint)
		if at == nil {
			return p.checkSecurity(ctx, pick, h)
		}
		if !at.failed.Load() {
			return nil
		}
		cause := p.service.BlameOwnSVID(*at.lastError.Load())
		req.Tried = append(slices.Clip(req.Tried), pick.Endpoint.ID)
		if turn >= turns || len(p.away) > 0 {
			req.Tried = append(req.Tried, p.allDown(pick.Endpoint.Variant)...)
		}
		next, err := p.service.Failover(ctx, req, pick.Decision)
		variant := pick.Endpoint.Variant
		callersFault := ctx.Err() != nil || inflight.Exhausted(cause)
		if next.Endpoint.Variant == variant || callersFault || slices.Contains(h.unreachable, variant) {
			pick.Cancel()
		} else {
			h.unreachable = append(slices.Clip(h.unreachable), variant)
			p.rpcs.update(ctx, func(kept *history) { kept.unreachable = h.unreachable })
			c := p.newCall(ctx, pick)
			p.calls.Begin(&c.Call)
			c.end(inflight.Unreachable, inflight.Status{})
		}
		if unavailable(err) && cause != nil {
			if inflight.Exhausted(cause) {
				p.reportUnroutable(ctx, h)
			}
			if at.isMTLS {
				cause = mtls.Explain(cause, p.calls.Service)
			}
			// As text: a wrapped status would end calls that wait for readiness.
			return fmt.Errorf("%w; last connection error: %s", err, cause.Error())
		} else if err != nil {
			return pickError(err)
		}
		*pick = next
	}
}

// checkSecurity cancels a pick whose endpoint this caller must not connect to.
func (p *picker) checkSecurity(ctx context.Context, pick *client.Pick, h *history) error {
	_, err := p.securityOf(&pick.Endpoint)
	if err == nil {
		return nil
	}
	pick.Cancel()
	p.reportUnroutable(ctx, h)
	return status.Error(codes.Unavailable, err.Error())
}

// reportUnroutable counts an RPC that fails in the caller, once.
func (p *picker) reportUnroutable(ctx context.Context, h *history) {
	if h.unroutable {
		return
	}
	h.unroutable = true
	p.rpcs.update(ctx, func(kept *history) { kept.unroutable = true })
	p.calls.Unroutable(p.calls.Service)
}

// connected returns the pick's connection if it is ready. Otherwise it moves the pick
// to a ready endpoint of the same variant, or returns nil.
func (p *picker) connected(ctx context.Context, req dona.Request, pick *client.Pick) *connection {
	if at := p.connection(&pick.Endpoint); at == nil || at.ready.Load() {
		return at // nil: the snapshot is newer than this picker, and another picker will follow
	}
	req.Tried = slices.Concat(req.Tried, p.away, []string{pick.Endpoint.ID})
	for turn := 0; turn < turns && p.ready > 0; turn++ {
		next, err := p.service.Failover(ctx, req, pick.Decision)
		if err != nil || next.Endpoint.Variant != pick.Endpoint.Variant {
			next.Cancel()
			break
		}
		if at := p.connection(&next.Endpoint); at != nil && at.ready.Load() {
			pick.Cancel()
			*pick = next
			return at
		}
		next.Cancel()
		req.Tried = append(req.Tried, next.Endpoint.ID)
	}
	return nil
}

// park tracks a call that waits for its connection, continuing an earlier wait for
// the same variant.
func (p *picker) park(ctx context.Context, pick *client.Pick, c *call) {
	if c != nil && c.Variant == pick.Endpoint.Variant {
		c.pick = *pick
	} else {
		unpark(c)
		c = p.newCall(ctx, pick)
		p.calls.Begin(&c.Call)
	}
	p.rpcs.update(ctx, func(h *history) { h.parked = c })
}

// unpark stops tracking a wait whose pick was taken over or ended.
func unpark(c *call) {
	if c != nil {
		c.End(inflight.Completed, inflight.Status{})
	}
}

func unavailable(err error) bool {
	return err != nil && errors.As(err, new(*dona.UnavailableError))
}

// pickError translates the error of a decision for gRPC.
func pickError(err error) error {
	switch {
	case errors.As(err, new(*dona.DeniedError)):
		return status.Error(codes.PermissionDenied, err.Error())
	case unavailable(err):
		return err
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return status.FromContextError(err).Err()
	}
	// The request is invalid, but gRPC does not let a picker return INVALID_ARGUMENT.
	return status.Error(codes.Internal, err.Error())
}
