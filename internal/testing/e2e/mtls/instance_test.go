//go:build linux

package mtls

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/donagrpc"
)

// streamRequest makes a handler keep its response open, whatever happens to its context.
const streamRequest = "stream"

// settings are the part of a service's code that changes when it moves to mTLS.
type settings struct {
	server  *dona.ServerConfig // nil = an ordinary plaintext server
	options []dona.Option
}

// An instance is one server of the application. Its response has a line for itself, followed by
// the response of the next service.
type instance struct {
	*caller
	service, variant string
	address          string
	registration     *dona.Registration
	shutdown         func()
}

// start returns before a host has accepted the endpoint, so it also works during an outage.
func (a *application) start(service, variant string, s settings) *instance {
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	a.Must(err)
	listener := a.wire.tap(inner)
	i := &instance{caller: a.newCaller(service, s.options...), service: service, variant: variant, address: inner.Addr().String()}
	if service == grpcService {
		i.serveGRPC(listener, s.server)
	} else {
		i.serveHTTP(listener, s.server)
	}
	endpoint := dona.OwnEndpoint{Service: service, ID: service + "-" + i.address, Address: i.address, Variant: variant}
	i.registration, err = i.client.Register(context.Background(), endpoint)
	a.Must(err)
	return i
}

func (i *instance) drain() {
	i.app.Must(i.registration.DrainAndWait(i.app.Context()))
	i.shutdown()
	i.app.Must(i.client.Close())
}

func (i *instance) handle(ctx context.Context, request string) (string, error) {
	i.app.handled.Add(1)
	line := fmt.Sprintf("%s %s caller=%s unit=%s", i.service, i.variant, dona.CallerFromContext(ctx), dona.FromContext(ctx).Unit)
	next := nextService[i.service]
	if next == "" || request == streamRequest {
		return line, nil
	}
	rest, err := i.call(ctx, next, request)
	return line + "\n" + rest, err
}

func (i *instance) serveHTTP(listener net.Listener, config *dona.ServerConfig) {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(http.ResponseWriter, *http.Request) { i.app.probed.Store(i.address, true) })
	mux.HandleFunc("POST /order", func(w http.ResponseWriter, r *http.Request) {
		request, err := io.ReadAll(r.Body)
		response, callErr := i.handle(r.Context(), string(request))
		if err := errors.Join(err, callErr); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		_, _ = io.WriteString(w, response)
		if string(request) == streamRequest {
			_ = http.NewResponseController(w).Flush()
			<-i.app.Context().Done()
		}
	})
	server := &http.Server{Handler: mux}
	i.shutdown = func() { i.app.Must(server.Shutdown(i.app.Context())) }
	i.app.Cleanup(func() { _ = server.Close() })
	go func() {
		if config == nil {
			_ = server.Serve(listener)
		} else {
			_ = i.client.Serve(server, listener, *config)
		}
	}()
}

type recordedHealth struct {
	*health.Server
	instance *instance
}

func (h recordedHealth) Check(ctx context.Context, req *grpc_health_v1.HealthCheckRequest) (*grpc_health_v1.HealthCheckResponse, error) {
	h.instance.app.probed.Store(h.instance.address, true)
	return h.Server.Check(ctx, req)
}

func (i *instance) serveGRPC(listener net.Listener, config *dona.ServerConfig) {
	handler := grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		request := &wrapperspb.StringValue{}
		if err := stream.RecvMsg(request); err != nil {
			return err
		}
		response, err := i.handle(stream.Context(), request.Value)
		if err == nil {
			err = stream.SendMsg(wrapperspb.String(response))
		}
		if request.Value == streamRequest {
			<-i.app.Context().Done()
		}
		return err
	})
	server := grpc.NewServer(handler)
	if config != nil {
		var err error
		server, err = donagrpc.NewServer(i.client, *config, handler)
		i.app.Must(err)
	}
	grpc_health_v1.RegisterHealthServer(server, recordedHealth{health.NewServer(), i})
	i.shutdown = server.GracefulStop
	i.app.Cleanup(server.Stop)
	go func() { _ = server.Serve(listener) }()
}

// A caller is an SDK client that keeps its connections.
type caller struct {
	app    *application
	client *dona.Client
	http   http.RoundTripper
	grpc   *grpc.ClientConn
}

func (a *application) newCaller(service string, options ...dona.Option) *caller {
	options = append([]dona.Option{dona.WithIdentity(a.identity(service)), dona.WithCacheDir(a.Path("cache"))}, options...)
	client, err := dona.Dial(context.Background(), a.hosts, options...)
	a.Must(err)
	a.Cleanup(func() { _ = client.Close() })
	c := &caller{app: a, client: client, http: client.Transport(dona.TransportConfig{})}
	c.grpc, err = grpc.NewClient("dona:///"+grpcService, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithResolvers(donagrpc.Resolver(client, donagrpc.Config{})))
	a.Must(err)
	a.Cleanup(func() { _ = c.grpc.Close() })
	return c
}

func (c *caller) call(ctx context.Context, service, request string) (string, error) {
	finish, err := c.open(ctx, service, request)
	if err != nil {
		return "", err
	}
	return finish()
}

// open returns once the handler has responded. finish waits for the end of the response.
func (c *caller) open(ctx context.Context, service, request string) (finish func() (string, error), err error) {
	if service == grpcService {
		return c.openGRPC(ctx, request)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+service+"/order", strings.NewReader(request))
	if err != nil {
		return nil, err
	}
	return send(c.http, req)
}

func send(transport http.RoundTripper, req *http.Request) (finish func() (string, error), err error) {
	resp, err := transport.RoundTrip(req) //nolint:bodyclose // finish closes it
	if err != nil {
		return nil, err
	}
	finish = func() (string, error) {
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		return string(body), err
	}
	if resp.StatusCode != http.StatusOK {
		body, err := finish()
		return nil, errors.Join(fmt.Errorf("%s: %s", resp.Status, body), err)
	}
	return finish, nil
}

func (c *caller) openGRPC(ctx context.Context, request string) (finish func() (string, error), err error) {
	stream, err := c.grpc.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, "/shop.Orders/Place")
	if err != nil {
		return nil, err
	}
	_ = stream.SendMsg(wrapperspb.String(request)) // RecvMsg returns the cause of a failure
	response := &wrapperspb.StringValue{}
	if err := stream.RecvMsg(response); err != nil {
		return nil, err
	}
	return func() (string, error) {
		if err := stream.RecvMsg(&wrapperspb.StringValue{}); !errors.Is(err, io.EOF) {
			return "", err
		}
		return response.Value, nil
	}, nil
}
