package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/xds"

	"github.com/dodona-project/dodona/internal/testing/bench/routedcall/turn"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/donagrpc"
)

// users is more than fit in a report, so that no exposure is a repetition.
const users = 10_000

const xdsBootstrap = `{"node":{"id":"bench","locality":{"region":%q}},
"xds_servers":[{"channel_creds":[{"type":"insecure"}],"server_features":["xds_v3"],"server_uri":%q}]}`

// callFunc makes the nth call of a process.
type callFunc func(ctx context.Context, n int) error

type caller struct {
	call   callFunc
	calls  atomic.Int64
	client *dona.Client // nil unless it uses the SDK
}

func newCaller(method, route string, addresses []string) (c *caller, err error) {
	c = &caller{}
	switch {
	case route == "sdk":
		err = c.useSDK(method, addresses[0])
	case route == "xds":
		c.call, err = xdsCall(addresses[0])
	case method == "gRPC":
		c.call, err = grpcCall(addresses)
	default:
		c.call = httpCall(method, &http.Transport{MaxIdleConnsPerHost: 64}, addresses)
	}
	return c, err
}

// useSDK evaluates a flag for a user before each call, and routes the call for that user.
func (c *caller) useSDK(method, host string) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	if c.client, err = dona.Dial(ctx, host, dona.WithoutCache(), dona.WithCaller("shop", turn.CallerRegion)); err != nil {
		return err
	}
	name, send := turn.HTTPService, httpCall(method, c.client.Transport(dona.TransportConfig{}), []string{turn.HTTPService})
	if method == "gRPC" {
		name = turn.GRPCService
		if send, err = grpcCall([]string{"dona:///" + name}, grpc.WithResolvers(donagrpc.Resolver(c.client, donagrpc.Config{}))); err != nil {
			return err
		}
	}
	units := make([]string, users)
	for i := range units {
		units[i] = fmt.Sprint("user-", i)
	}
	service := c.client.Service(name)
	c.call = func(ctx context.Context, n int) error {
		req := dona.Request{Unit: units[n%users], Attributes: []dona.Attribute{dona.String("country", "FR")}}
		if _, err := service.Flag(ctx, turn.Flag, req); err != nil {
			return err
		}
		return send(dona.NewContext(ctx, req), n)
	}
	return service.Ready(ctx)
}

func xdsCall(host string) (callFunc, error) {
	resolver, err := xds.NewXDSResolverWithConfigForTesting(fmt.Appendf(nil, xdsBootstrap, turn.CallerRegion, host))
	if err != nil {
		return nil, err
	}
	return grpcCall([]string{"xds:///" + turn.GRPCService}, grpc.WithResolvers(resolver))
}

// grpcCall calls the targets in turn.
func grpcCall(targets []string, options ...grpc.DialOption) (callFunc, error) {
	var clients []grpc_testing.TestServiceClient
	for _, target := range targets {
		conn, err := grpc.NewClient(target, append(options, grpc.WithTransportCredentials(insecure.NewCredentials()))...)
		if err != nil {
			return nil, err
		}
		clients = append(clients, grpc_testing.NewTestServiceClient(conn))
	}
	return func(ctx context.Context, n int) error {
		_, err := clients[n%len(clients)].UnaryCall(ctx, &grpc_testing.SimpleRequest{Payload: &grpc_testing.Payload{Body: payload}})
		return err
	}, nil
}

// httpCall calls the hosts in turn.
func httpCall(method string, transport http.RoundTripper, hosts []string) callFunc {
	client := &http.Client{Transport: transport}
	var urls []string
	for _, host := range hosts {
		urls = append(urls, "http://"+host+"/items/17")
	}
	return func(ctx context.Context, n int) error {
		var body io.Reader
		if method == http.MethodPost {
			body = bytes.NewReader(payload)
		}
		req, err := http.NewRequestWithContext(ctx, method, urls[n%len(urls)], body)
		if err != nil {
			return err
		}
		req.Header.Set("Accept", "application/octet-stream")
		req.Header.Set("Authorization", "Bearer 0123456789abcdef")
		resp, err := client.Do(req)
		if err != nil {
			return err
		}
		defer func() { _ = resp.Body.Close() }()
		size, err := io.Copy(io.Discard, resp.Body)
		if err == nil && size != int64(len(payload)) {
			err = fmt.Errorf("status %s with %d bytes", resp.Status, size)
		}
		return err
	}
}
