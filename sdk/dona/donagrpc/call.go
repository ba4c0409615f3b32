package donagrpc

import (
	"context"
	"slices"
	"strings"
	"sync"

	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/inflight"
)

// call is one attempt of an RPC, or its wait for a connection.
type call struct {
	inflight.Call
	pick   client.Pick
	route  *route
	ctx    context.Context
	socket *socket // nil while it waits

	onDone func(balancer.DoneInfo) // the method done, bound once
}

// calls holds finished attempts.
var calls sync.Pool

func (r *route) newCall(ctx context.Context, pick *client.Pick) *call {
	c, reused := calls.Get().(*call)
	if !reused {
		c = &call{}
		c.onDone = c.done
	}
	c.pick, c.route, c.ctx = *pick, r, ctx
	c.Endpoint, c.Variant = pick.Endpoint.ID, pick.Endpoint.Variant
	c.Address, c.Region, c.Version = pick.Endpoint.Address, pick.Endpoint.Region, pick.Decision.ConfigVersion
	return c
}

// start tracks an attempt on a ready connection.
func (r *route) start(info balancer.PickInfo, pick *client.Pick, over *socket) *call {
	c := r.newCall(info.Ctx, pick)
	c.socket = over
	c.Route = r.calls.Routes.GRPC(info.FullMethodName)
	if s, ok := info.Ctx.Value(streamKey{}).(*stream); ok && s.method == info.FullMethodName {
		c.StreamMethod, c.Duplex, c.Aborter = true, true, s
		defer s.attempt.Store(c)
	} else {
		var known bool
		c.StreamMethod, known = streamingMethod(info.FullMethodName)
		c.UnknownMethod = !known
		if over != nil {
			c.Aborter = over
		}
	}
	r.calls.Begin(&c.Call)
	return c
}

func (c *call) end(how inflight.Ending, status inflight.Status) {
	if result, first := c.End(how, status); first {
		c.pick.Report(result)
	}
}

func (c *call) done(info balancer.DoneInfo) {
	if c.Duplex && info.BytesReceived {
		c.EventStream() // the interceptor has reported any message
	} else if c.StreamMethod && info.BytesReceived {
		c.Established()
	}
	how, result := c.classify(info)
	if info.Err != nil && how != inflight.CallerError {
		c.route.rpcs.update(c.ctx, func(h *history) { h.tried = append(slices.Clip(h.tried), c.Endpoint) })
	}
	if how == inflight.CallerError && !info.BytesSent {
		c.pick.Cancel() // so that end reports nothing
	}
	c.end(how, result)
	if !c.Duplex { // gRPC calls done once, and only an intercepted stream still refers to its attempt
		*c = call{onDone: c.onDone}
		calls.Put(c)
	}
}

func (c *call) classify(info balancer.DoneInfo) (inflight.Ending, inflight.Status) {
	ok := inflight.GRPCStatus(codes.OK)
	if info.Err == nil {
		if !info.BytesSent && !info.BytesReceived {
			return inflight.CallerError, ok // the connection closed first, and gRPC picks again
		}
		return inflight.Completed, ok
	}
	s := status.Convert(info.Err)
	code := s.Code()
	how, interrupted := inflight.Interrupted(c.ctx)
	switch {
	case c.socket != nil && c.socket.aborted.Load():
		return inflight.CallerError, ok
	case code == codes.Canceled && (interrupted || s.Message() == "grpc: the client connection is closing"):
		return how, ok
	case code == codes.DeadlineExceeded && how == inflight.Expired:
		if c.StreamMethod && info.BytesReceived || c.route.config.Failure(info.Err) {
			return how, ok
		}
	case !info.BytesSent, (!info.BytesReceived || c.StreamMethod) && startsWith(s, unsentErrors),
		code == codes.ResourceExhausted && startsWith(s, sizeErrors):
		return inflight.CallerError, ok
	}
	failure := c.route.config.Failure(info.Err)
	switch {
	case failure && !info.BytesReceived:
		return inflight.Unreachable, ok
	case failure && startsWith(s, connectionErrors):
		return inflight.Broken, ok
	}
	return inflight.Completed, inflight.Status{Code: code.String(), Failure: failure}
}

// grpc-go distinguishes its own errors from a server's status only by their text.
var (
	unsentErrors = []string{"grpc: error while marshaling", "grpc: error while compressing", "trying to send message larger",
		"grpc: message too large", "SendMsg called after CloseSend", "the connection is draining",
		"the stream is rejected because server is draining"}
	sizeErrors       = []string{"grpc: received message", "grpc: message after decompression"}
	connectionErrors = []string{"error reading from server", "closing transport due to", "transport is closing",
		"connection error", "keepalive ping failed", "stream terminated by RST_STREAM"}
)

func startsWith(s *status.Status, prefixes []string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(s.Message(), prefix) })
}
