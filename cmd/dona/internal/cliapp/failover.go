package cliapp

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/status"
)

// lacksStore reports whether a host rejected a call because it cannot use its store. Such
// a call had no effect, so another host may be tried. Released hosts send only the text.
func lacksStore(err error) bool {
	s := status.Convert(err)
	return s.Code() == codes.Unavailable && slices.ContainsFunc(noStoreMessages, func(prefix string) bool { return strings.HasPrefix(s.Message(), prefix) })
}

var noStoreMessages = []string{
	"the store is unavailable",
	"this host is waiting for its store",
	"the action was not applied because its audit entry cannot be written",
}

// failOverUnary repeats a call on the other hosts until one has its store.
func (c *Conn) failOverUnary(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	var from peer.Peer
	options = append(slices.Clip(options), grpc.Peer(&from))
	for attempt := 1; ; attempt++ {
		err := invoke(ctx, method, request, reply, conn, options...)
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
	err := c.awaitReady(ctx)
	c.preferred = append(others, current)
	c.resolver.UpdateState(resolved(c.preferred))
	return err == nil
}

func resolved(addresses []string) (state resolver.State) {
	for _, address := range addresses {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: address, ServerName: address})
	}
	return state
}
