// Command grpc-service is an example of a gRPC service with two variants, and of a client that
// routes calls with the SDK on a standard gRPC connection.
//
//	go run ./examples/grpc-service -variant v1
//	go run ./examples/grpc-service -variant v2
//	go run ./examples/grpc-service -call 1000
//
// The first two commands serve until interrupted. The third calls the service as many users
// and prints the responses per variant. A rollout, a flag or a policy changes those counts.
//
// With -identity, the directory of an SVID, both sides use mTLS. The server then admits only the
// services with which greeter is shared, and learns each call's user from them.
package main

import (
	"context"
	"flag"
	"fmt"
	"net"
	"os"
	"os/signal"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/donagrpc"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

func main() {
	host := flag.String("host", "127.0.0.1:7600", "control-plane address, host:port")
	variant := flag.String("variant", "", "serve as this variant")
	region := flag.String("region", "eu-west", "region of the endpoint")
	grace := flag.Duration("grace", 10*time.Second, "maximum time to wait for clients when draining")
	calls := flag.Int("call", 0, "make this many calls instead of serving")
	identity := flag.String("identity", "", "directory with an SVID, for mTLS with the hosts and between services")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	var err error
	switch {
	case (*variant == "") == (*calls == 0):
		err = fmt.Errorf("specify either -variant or -call")
	case *variant != "":
		err = withClient(ctx, *host, *identity, func(client *dona.Client) error {
			return serve(ctx, client, *identity != "", *variant, *region, *grace)
		})
	default:
		err = withClient(ctx, *host, *identity, func(client *dona.Client) error { return call(ctx, client, *calls) })
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "grpc-service:", err)
		os.Exit(1)
	}
}

// withClient connects to the host for the duration of run.
func withClient(ctx context.Context, host, identity string, run func(*dona.Client) error) error {
	var options []dona.Option
	if identity != "" {
		source, err := svidfile.Open(identity, svidfile.Options{})
		if err != nil {
			return err
		}
		defer func() { _ = source.Close() }()
		options = append(options, dona.WithIdentity(source), dona.WithMTLS(), dona.WithUnitForwarding())
	}
	client, err := dona.Dial(ctx, host, options...)
	if err != nil {
		return err
	}
	defer func() { _ = client.Close() }()
	return run(client)
}

// greeter is the service. Without generated code its description is written out:
// one method from a name to a greeting.
var greeter = grpc.ServiceDesc{
	ServiceName: "example.Greeter",
	HandlerType: (*any)(nil),
	Methods: []grpc.MethodDesc{{MethodName: "Greet", Handler: func(server any, ctx context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
		name := &wrapperspb.StringValue{}
		if err := decode(name); err != nil {
			return nil, err
		}
		if caller := dona.CallerFromContext(ctx); caller != "" {
			fmt.Println(caller, "called for", dona.FromContext(ctx).Unit)
		}
		return wrapperspb.String(server.(string)), nil // who serves
	}}},
}

func newServer(client *dona.Client, secure bool) (*grpc.Server, error) {
	if !secure {
		return grpc.NewServer(), nil
	}
	return donagrpc.NewServer(client, dona.ServerConfig{UnitFrom: []string{"*"}})
}

func serve(ctx context.Context, client *dona.Client, secure bool, variant, region string, grace time.Duration) error {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	server, err := newServer(client, secure)
	if err != nil {
		return err
	}
	server.RegisterService(&greeter, variant)
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()
	defer server.Stop()

	// One call announces the endpoint; it comes back by itself when the host was away.
	address := listener.Addr().String()
	registration, err := client.Register(ctx, dona.OwnEndpoint{Service: "greeter", ID: variant + "-" + address, Address: address, Variant: variant, Region: region})
	if err != nil {
		return err
	}
	fmt.Println("serving", variant, "at", address)
	select {
	case err := <-served:
		return err
	case <-ctx.Done():
	}
	drain, cancel := context.WithTimeout(context.Background(), grace)
	defer cancel()
	if err := registration.DrainAndWait(drain); err != nil {
		fmt.Fprintln(os.Stderr, "grpc-service:", err)
	}
	server.GracefulStop()
	return nil
}

func call(ctx context.Context, client *dona.Client, calls int) error {
	donagrpc.Use(client, donagrpc.Config{})
	// With dona.WithMTLS, the balancer replaces these credentials.
	conn, err := grpc.NewClient("dona:///greeter", grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	answered, failed := map[string]int{}, 0
	for i := range calls {
		ctx := dona.NewContext(ctx, dona.Request{Unit: fmt.Sprint("user-", i)})
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		variant := &wrapperspb.StringValue{}
		err := conn.Invoke(ctx, "/example.Greeter/Greet", wrapperspb.String("you"), variant, grpc.WaitForReady(true))
		cancel()
		if err != nil {
			failed++
			fmt.Fprintln(os.Stderr, err)
			continue
		}
		answered[variant.GetValue()]++
	}
	fmt.Println("answered", answered, "failed", failed)
	return nil
}
