// Package donagrpc routes gRPC calls through a [dona.Client]. After [Use], a connection to
// dona:///checkout picks an endpoint of the service checkout for each call, by its flags,
// weights, residency policy and load-balancing plan, and reports the call's outcome and
// latency.
//
// The balancer connects to every endpoint and skips those that are not connected. If all of a
// variant's connections have failed, the call counts against that variant and fails over. An
// endpoint that is removed gets no new calls, but its calls in flight finish.
//
// To retry calls, put a retryPolicy in [Config.ServiceConfig]. Each attempt goes to an endpoint
// that the call has not tried, if there is one. With grpc.WithDisableServiceConfig, which would
// disable this package's balancer, calls return an error. Connections ignore HTTPS_PROXY.
//
// A client with a workload identity uses mTLS for the endpoints that advertise it, and with
// [dona.WithMTLS] for the others too. The balancer then replaces the transport credentials of the
// dial options. gRPC still requires that option, and rejects insecure credentials together with
// per-RPC credentials that require TLS, so pass credentials.NewTLS(nil) in that case. [NewServer]
// returns a server for such calls.
package donagrpc

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc/balancer"
	_ "google.golang.org/grpc/health" // without it gRPC ignores healthCheckConfig
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/sdk/dona"
)

// Scheme is the URI scheme of targets, which have the form dona:///<service>.
const Scheme = "dona"

// Config configures how calls are routed and classified. The zero value is ready to use.
type Config struct {
	// Request returns the routing inputs for a call; nil = [dona.FromContext]. method is the
	// full name, such as /shop.Checkout/Pay, and ctx carries the outgoing metadata. It is
	// called for each attempt and must not block. The balancer adds the endpoints already
	// tried.
	Request func(ctx context.Context, method string) dona.Request
	// Failure reports whether a call's non-nil error counts against its endpoint; nil = the
	// codes UNKNOWN, DEADLINE_EXCEEDED, UNIMPLEMENTED, INTERNAL, UNAVAILABLE and DATA_LOSS do.
	// A call that the caller canceled is reported as abandoned.
	Failure func(error) bool
	// ServiceConfig is an optional gRPC service config in JSON, for retries and timeouts. It
	// must not select a balancer. gRPC ignores grpc.WithDefaultServiceConfig for these targets.
	ServiceConfig string
}

// shared is what targets of this process go through that name no other builder.
var shared atomic.Pointer[builder]

// Use makes all later connections to dona:///<service> in this process route through client.
// Close those connections before you close the client.
func Use(client *dona.Client, config Config) {
	shared.Store(newBuilder(client, config))
}

// Resolver returns a resolver that routes one connection through client, overriding [Use]. Pass
// it to grpc.WithResolvers in programs that have several clients.
func Resolver(client *dona.Client, config Config) resolver.Builder {
	return newBuilder(client, config)
}

// gRPC finds balancers, and resolvers that no option names, in lists that may be
// written at the start of a program only.
func init() {
	resolver.Register(sharedBuilder{})
	balancer.Register(balancerBuilder{})
}

type sharedBuilder struct{}

func (sharedBuilder) Scheme() string { return Scheme }

func (sharedBuilder) Build(target resolver.Target, cc resolver.ClientConn, opts resolver.BuildOptions) (resolver.Resolver, error) {
	b := shared.Load()
	if b == nil {
		return nil, fmt.Errorf("target %.200q has no client; call donagrpc.Use first, or dial with grpc.WithResolvers(donagrpc.Resolver(client, …))", target.URL.String())
	}
	return b.Build(target, cc, opts)
}

type builder struct {
	client *client.Client
	config Config
}

func newBuilder(c *dona.Client, config Config) *builder {
	if config.Request == nil {
		config.Request = func(ctx context.Context, _ string) dona.Request { return dona.FromContext(ctx) }
	}
	if config.Failure == nil {
		config.Failure = failure
	}
	return &builder{client: (*client.Client)(c), config: config}
}

// failure is the default of Config.Failure: the codes by which a server says that
// it is at fault.
func failure(err error) bool { return inflight.GRPCStatus(status.Code(err)).Failure }

func (b *builder) Scheme() string { return Scheme }

func (b *builder) Build(target resolver.Target, cc resolver.ClientConn, opts resolver.BuildOptions) (resolver.Resolver, error) {
	if target.URL.Host != "" || target.Endpoint() == "" {
		return nil, fmt.Errorf("target %.200q must have the form %s:///<service>; pass host addresses to dona.Dial", target.URL.String(), Scheme)
	}
	if opts.DisableServiceConfig {
		return nil, fmt.Errorf("remove grpc.WithDisableServiceConfig from the connection to %.200q: it disables the balancer that routes its calls", target.URL.String())
	}
	text, err := serviceConfig(b.config.ServiceConfig)
	if err != nil {
		return nil, err
	}
	config := cc.ParseServiceConfig(text)
	if config.Err != nil {
		return nil, fmt.Errorf("Config.ServiceConfig: %w", config.Err)
	}
	service := b.client.Service(target.Endpoint())
	r := &watcher{
		cc: cc,
		route: &route{
			service: service, config: b.config, calls: service.Calls(),
			credentials: newBundle(opts), hasDialer: opts.Dialer != nil, forwardsUnit: b.client.ForwardsUnit(),
			choice: client.MTLSChoice{Always: b.client.Options().UsesMTLSTo(service.Name())},
		},
		config: config,
		ended:  make(chan struct{}),
	}
	var ctx context.Context
	ctx, r.cancel = context.WithCancel(context.Background())
	go r.run(ctx)
	return r, nil
}

// serviceConfig adds the balancer to a service config.
func serviceConfig(text string) (string, error) {
	var written map[string]json.RawMessage
	if text != "" {
		if err := json.Unmarshal([]byte(text), &written); err != nil {
			return "", fmt.Errorf("Config.ServiceConfig must be a JSON object: %w", err)
		}
	}
	config := map[string]json.RawMessage{}
	for name, value := range written {
		// gRPC ignores the case of a key.
		if strings.EqualFold(name, "loadBalancingConfig") || strings.EqualFold(name, "loadBalancingPolicy") {
			return "", fmt.Errorf("Config.ServiceConfig must not set %s; the balancer is always %s", name, Scheme)
		}
		config[name] = value
	}
	config["loadBalancingConfig"] = json.RawMessage(`[{"` + Scheme + `":{}}]`)
	out, err := json.Marshal(config)
	return string(out), err
}
