package cliapp

import (
	"context"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/protocol"
)

// lacksStore reports whether a host rejected a call because it cannot use its store. Such
// a call had no effect, so another host may be tried.
func lacksStore(err error) bool {
	return slices.Contains([]protocol.Reason{protocol.StoreUnavailable, protocol.StoreFull, protocol.StoreUnusable}, protocol.ReasonOf(err))
}

// AwaitStore repeats a call while the store is unavailable, until ctx expires. It never
// repeats one that may have had an effect.
func AwaitStore[R any](ctx context.Context, call func() (R, error)) (R, error) {
	reply, err := call()
	for protocol.ReasonOf(err) == protocol.StoreUnavailable {
		// The code stays UNAVAILABLE after a timeout, because scripts check for it.
		timedOut := "timed out: " + status.Convert(err).Message()
		if backoff.Sleep(ctx, reconnectInterval) != nil {
			return reply, status.Error(codes.Unavailable, timedOut)
		}
		if reply, err = call(); status.Code(err) == codes.DeadlineExceeded {
			return reply, status.Error(codes.Unavailable, timedOut+" (the outcome of the last attempt is unknown)")
		}
	}
	return reply, err
}

// failOverUnary repeats a call on the other hosts until one has its store.
func (c *Conn) failOverUnary(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	var from peer.Peer
	var trailer metadata.MD
	options = append(slices.Clip(options), grpc.Peer(&from), grpc.Trailer(&trailer))
	for attempt := 1; ; attempt++ {
		err := invoke(ctx, method, request, reply, conn, options...)
		for _, warning := range trailer.Get(protocol.WarningKey) {
			c.owner.Warnf("%s", warning)
		}
		if !lacksStore(err) || attempt == len(c.addresses) || !c.switchHost(ctx, &from) {
			return err
		}
	}
}

// failOverStream moves to another host when a stream fails for lack of a store. The
// caller opens the stream again.
func (c *Conn) failOverStream(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := open(ctx, desc, conn, method, options...)
	if err != nil {
		return nil, err
	}
	return &failoverStream{stream, ctx, c}, nil
}

type failoverStream struct {
	grpc.ClientStream
	ctx        context.Context // outlives the stream's own
	connection *Conn
}

func (s *failoverStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if lacksStore(err) {
		if from, ok := peer.FromContext(s.Context()); ok {
			s.connection.switchHost(s.ctx, from)
		}
	}
	return err
}

// switchHost connects to a host other than from, and reports whether that worked. From then
// on, from is the last choice.
func (c *Conn) switchHost(ctx context.Context, from *peer.Peer) bool {
	c.switching.Lock()
	defer c.switching.Unlock()
	c.mu.Lock()
	current := c.dialed[from.Addr.String()]
	c.mu.Unlock()
	others := slices.DeleteFunc(slices.Clone(c.preferred), func(address string) bool { return address == current })
	if len(others) == 0 {
		return false
	}
	c.resolver.UpdateState(resolved(others))
	err := c.awaitReady(ctx, min(c.Timeout/2, hostHandshakeTimeout)) // leaves time to return
	c.preferred = append(others, current)
	c.resolver.UpdateState(resolved(c.preferred))
	if err != nil { // the failure of the others must not fail the next call
		back, cancel := context.WithTimeout(ctx, min(c.Timeout, hostHandshakeTimeout))
		defer cancel()
		c.GRPC.WaitForStateChange(back, connectivity.TransientFailure)
	}
	return err == nil
}

func resolved(addresses []string) (state resolver.State) {
	for _, address := range addresses {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: address, ServerName: address})
	}
	return state
}
