//nolint:staticcheck // applications can still pass deprecated options
package donagrpc_test

import (
	"context"
	"go/ast"
	"go/parser"
	"go/token"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"reflect"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/dodona-project/dodona/internal/testing/donatest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/digest"
	"github.com/dodona-project/dodona/sdk/dona/donagrpc"
)

// optionsOf returns the exported functions of grpc and grpc/experimental that return the named type.
func optionsOf(t *testing.T, kind string) (names []string) {
	entry := reflect.ValueOf(grpc.NewClient).Pointer()
	source, _ := runtime.FuncForPC(entry).FileLine(entry)
	for _, dir := range []string{".", "experimental"} {
		files, err := filepath.Glob(filepath.Join(filepath.Dir(source), dir, "*.go"))
		systest.Must(t, err)
		for _, file := range files {
			if strings.HasSuffix(file, "_test.go") {
				continue
			}
			parsed, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.SkipObjectResolution)
			systest.Must(t, err)
			for _, declaration := range parsed.Decls {
				if f, ok := declaration.(*ast.FuncDecl); ok && f.Name.IsExported() && resultOf(f) == kind {
					names = append(names, f.Name.Name)
				}
			}
		}
	}
	return names
}

func resultOf(f *ast.FuncDecl) string {
	if f.Recv != nil || f.Type.Results.NumFields() != 1 {
		return ""
	}
	switch result := f.Type.Results.List[0].Type.(type) {
	case *ast.Ident:
		return result.Name
	case *ast.SelectorExpr:
		return result.Sel.Name
	}
	return ""
}

// classified maps each name in the groups to its group's description.
func classified(groups map[string]string) map[string]string {
	table := map[string]string{}
	for why, names := range groups {
		for name := range strings.FieldsSeq(names) {
			table[name] = why
		}
	}
	return table
}

func TestEveryGRPCOptionIsClassified(t *testing.T) {
	donatest.ExpectClassified(t, optionsOf(t, "DialOption"), classified(map[string]string{
		"tested by TestDialOptions": `WithDisableServiceConfig WithDefaultServiceConfig WithResolvers WithContextDialer WithDialer
			WithNoProxy WithLocalDNSResolution WithAuthority WithIdleTimeout WithDisableHealthCheck WithDisableRetry`,
		"replaced under WithMTLS, as package mtls tests": `WithTransportCredentials WithCredentialsBundle WithInsecure`,
		"runs before the pick, or only observes": `WithUnaryInterceptor WithStreamInterceptor WithChainUnaryInterceptor
			WithChainStreamInterceptor WithStatsHandler WithChannelzParentID`,
		"each attempt has its own pick":                               `WithMaxCallAttempts`,
		"only for balancers that ask for it, which this one does not": `WithClientConnProvider`,
		"affects when a connection is opened or closed, but not to where": `WithBlock WithTimeout WithReturnConnectionError
			FailOnNonTempDialError WithBackoffConfig WithBackoffMaxDelay WithConnectParams WithKeepaliveParams`,
		"affects what is sent on a picked connection": `WithCodec WithCompressor WithDecompressor WithDefaultCallOptions
			WithPerRPCCredentials WithUserAgent WithMaxHeaderListSize WithMaxMsgSize WithInitialConnWindowSize WithInitialWindowSize
			WithStaticConnWindowSize WithStaticStreamWindowSize WithReadBufferSize WithWriteBufferSize WithSharedWriteBuffer WithBufferPool`,
	}))
	donatest.ExpectClassified(t, optionsOf(t, "CallOption"), classified(map[string]string{
		"waits for another pick": `WaitForReady FailFast MaxRetryRPCBufferSize`,
		"only observes":          `Header Trailer Peer OnFinish StaticMethod`,
		"affects what is sent on a picked connection": `CallAuthority CallContentSubtype CallCustomCodec ForceCodec ForceCodecV2
			MaxCallRecvMsgSize MaxCallSendMsgSize PerRPCCredentials UseCompressor AcceptCompressors`,
	}))
	donatest.ExpectClassified(t, optionsOf(t, "ServerOption"), classified(map[string]string{
		"replaced or rejected, as package mtls tests": `Creds InTapHandle`,
		"runs after the authorization, or only observes": `UnaryInterceptor StreamInterceptor ChainUnaryInterceptor
			ChainStreamInterceptor UnknownServiceHandler StatsHandler`,
		"sets limits, buffers or encodings": `ConnectionTimeout KeepaliveEnforcementPolicy KeepaliveParams MaxConcurrentStreams
			NumStreamWorkers WaitForHandlers CustomCodec ForceServerCodec ForceServerCodecV2 RPCCompressor RPCDecompressor HeaderTableSize
			MaxHeaderListSize MaxMsgSize MaxRecvMsgSize MaxSendMsgSize InitialConnWindowSize InitialWindowSize StaticConnWindowSize
			StaticStreamWindowSize ReadBufferSize WriteBufferSize SharedWriteBuffer BufferPool`,
	}))
	donatest.ExpectClassified(t, donatest.Fields[resolver.BuildOptions](), classified(map[string]string{
		"read by the resolver": `DisableServiceConfig DialCreds CredsBundle Dialer`,
		"no effect on routing": `Authority MetricsRecorder`,
	}))
}

func serveOnLoopback(t *testing.T, register func(*grpc.Server)) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	systest.Must(t, err)
	server := grpc.NewServer()
	register(server)
	go server.Serve(listener) //nolint:errcheck // it ends with Stop
	t.Cleanup(server.Stop)
	return listener.Addr().String()
}

// twoRegions returns a client of a service whose policy allows eu, and not us. The endpoints have
// the address 0.0.0.0, a name for the local machine that is not exempt from HTTPS_PROXY.
func twoRegions(t *testing.T) (client *dona.Client, eu, us *instance) {
	snapshot := &donav1.ConfigSnapshot{Service: "checkout", Version: 1, Residency: &donav1.ResidencyPolicy{AllowedRegions: []string{"eu"}}}
	us, eu = &instance{id: "a-us"}, &instance{id: "b-eu"}
	for _, i := range []*instance{us, eu} {
		i.address = serveOnLoopback(t, func(s *grpc.Server) { grpc_testing.RegisterTestServiceServer(s, i) })
		address := strings.Replace(i.address, "127.0.0.1", "0.0.0.0", 1)
		snapshot.Endpoints = append(snapshot.Endpoints, &donav1.Endpoint{Id: i.id, Address: address, Variant: "v1", Region: i.id[2:], LbWeight: 1})
	}
	sum := digest.OfSnapshot(snapshot)
	snapshot.Checksum = sum[:]
	host := serveOnLoopback(t, func(s *grpc.Server) { donav1.RegisterControlPlaneServer(s, &oneSnapshot{snapshot: snapshot}) })
	client, err := dona.Dial(t.Context(), host)
	systest.Must(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return client, eu, us
}

// expectRules makes calls that either all arrive in eu, or fail with an error that has the text named.
func expectRules(t *testing.T, api grpc_testing.TestServiceClient, eu, us *instance, named string) {
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	const calls = 40
	for range calls {
		_, _, err := ask(ctx, api)
		if (err == nil) != (named == "") || !strings.Contains(status.Convert(err).Message(), named) {
			t.Errorf("got %v, want an error that names %q", err, named)
			break
		}
	}
	if got := eu.calls.Swap(0); named == "" && got != calls {
		t.Errorf("eu has received %d calls, want %d", got, calls)
	}
	if got := us.calls.Swap(0); got != 0 {
		t.Errorf("us has received %d calls", got)
	}
}

// withoutServiceConfig is a resolver's wrapper that lets gRPC use its default balancer.
type withoutServiceConfig struct {
	resolver.Builder
	resolver.ClientConn
}

func (w withoutServiceConfig) Build(target resolver.Target, cc resolver.ClientConn, opts resolver.BuildOptions) (resolver.Resolver, error) {
	w.ClientConn = cc
	return w.Builder.Build(target, w, opts)
}

func (w withoutServiceConfig) UpdateState(state resolver.State) error {
	state.ServiceConfig = nil
	return w.ClientConn.UpdateState(state)
}

func TestDialOptions(t *testing.T) {
	client, eu, us := twoRegions(t)
	direct := func(_ context.Context, address string) (net.Conn, error) { return net.Dial("tcp", address) }
	const pickFirst = `{"loadBalancingConfig":[{"pick_first":{}}]}`
	for name, setting := range map[string]struct {
		option        grpc.DialOption
		serviceConfig string
		named         string
	}{
		"none":                     {},
		"WithDisableServiceConfig": {option: grpc.WithDisableServiceConfig(), named: "grpc.WithDisableServiceConfig"},
		"WithDefaultServiceConfig": {option: grpc.WithDefaultServiceConfig(pickFirst)},
		"a balancer":               {serviceConfig: pickFirst, named: "Config.ServiceConfig"},
		"a balancer in lower case": {serviceConfig: strings.ToLower(pickFirst), named: "Config.ServiceConfig"},
		"a null service config":    {serviceConfig: "null"},
		"a direct dialer":          {option: grpc.WithContextDialer(direct)},
		"WithContextDialer": {named: "grpc.WithContextDialer",
			option: grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return direct(ctx, us.address) })},
		"WithDialer": {named: "grpc.WithDialer",
			option: grpc.WithDialer(func(string, time.Duration) (net.Conn, error) { return net.Dial("tcp", us.address) })},
		"WithNoProxy":            {option: grpc.WithNoProxy()},
		"WithLocalDNSResolution": {option: grpc.WithLocalDNSResolution()},
		"WithAuthority":          {option: grpc.WithAuthority(us.address)},
		"WithIdleTimeout":        {option: grpc.WithIdleTimeout(time.Millisecond)},
		"WithDisableHealthCheck": {option: grpc.WithDisableHealthCheck()},
		"WithDisableRetry":       {option: grpc.WithDisableRetry()},
	} {
		t.Run(name, func(t *testing.T) {
			var opts []grpc.DialOption
			if setting.option != nil {
				opts = append(opts, setting.option)
			}
			expectRules(t, connect(t, client, donagrpc.Config{ServiceConfig: setting.serviceConfig}, opts...), eu, us, setting.named)
		})
	}
	t.Run("WithResolvers", func(t *testing.T) {
		wrapper := withoutServiceConfig{Builder: donagrpc.Resolver(client, donagrpc.Config{})}
		conn, err := grpc.NewClient("dona:///checkout", grpc.WithResolvers(wrapper), grpc.WithTransportCredentials(insecure.NewCredentials()))
		systest.Must(t, err)
		defer conn.Close()
		expectRules(t, grpc_testing.NewTestServiceClient(conn), eu, us, "zero addresses")
	})
	t.Run("WithTransportCredentials applies without WithMTLS", func(t *testing.T) {
		api := connect(t, client, donagrpc.Config{}, grpc.WithTransportCredentials(credentials.NewTLS(nil)))
		expectRules(t, api, eu, us, "handshake failed")
	})
}

func TestGRPCIgnoresTheEnvironmentsProxy(t *testing.T) {
	proxy := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the proxy has received a request") }))
	defer proxy.Close()
	if donatest.InProxyEnvironment(t, func() string { return proxy.URL }) {
		client, eu, us := twoRegions(t)
		expectRules(t, connect(t, client, donagrpc.Config{}), eu, us, "")
	}
}

func TestStreamsEndWithoutWithStreams(t *testing.T) {
	for _, method := range []string{grpc_testing.TestService_FullDuplexCall_FullMethodName, "/not.Registered/Stream"} {
		for _, cause := range []string{"boundary", "grace"} {
			synctest.Test(t, func(t *testing.T) {
				s := donatest.Canary(1)
				n := donatest.NewNetwork(t, s, dona.WithStreamGrace(5*time.Second))
				server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
					_ = stream.SendMsg(&emptypb.Empty{}) // the caller checks that it arrives
					<-stream.Context().Done()
					return nil
				}))
				go server.Serve(n.Listen("canary-0:80")) //nolint:errcheck // it ends with Stop
				defer server.Stop()
				conn, err := grpc.NewClient("dona:///checkout", grpc.WithResolvers(donagrpc.Resolver(n.Client, donagrpc.Config{})),
					grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(n.Dial))
				systest.Must(t, err)
				defer conn.Close()
				limit := map[string]time.Duration{"boundary": 2 * time.Second, "grace": 6 * time.Second}[cause]
				ctx, cancel := context.WithTimeout(t.Context(), limit)
				defer cancel()
				stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, method)
				systest.Must(t, err)
				systest.Must(t, stream.RecvMsg(&emptypb.Empty{}))

				s.Weights[0].Weight, s.Weights[1].Weight = 0, 100
				if cause == "boundary" {
					s.Endpoints = s.Endpoints[:1]
					s.Boundaries = &donav1.Boundaries{Caller: "us", ByRegion: map[string]string{"us": "us"}}
				}
				n.Publish(s)
				if err := stream.RecvMsg(&emptypb.Empty{}); status.Code(err) != codes.Unavailable {
					t.Errorf("%s, %s: the stream ended with %v", method, cause, err)
				}
				time.Sleep(3 * time.Second)
				for _, batch := range n.Batches() {
					for _, call := range batch.Calls {
						if !call.Success {
							t.Errorf("%s, %s: the endpoint was blamed: %v", method, cause, call)
						}
					}
				}
			})
		}
	}
}
