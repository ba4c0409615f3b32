package plugin_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"regexp"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/dodona-project/dodona/sdk/plugin"
)

func callHTTP(ctx context.Context, address string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://user:hunter2@"+address+"/?token=hunter2", nil)
	if err != nil {
		return err
	}
	response, err := new(http.Transport).RoundTrip(req)
	if err != nil {
		return err
	}
	return response.Body.Close()
}

func callRedis(ctx context.Context, address string) error {
	client := redis.NewClient(&redis.Options{Addr: address, Password: "hunter2", MaxRetries: -1, DialerRetries: 1, ContextTimeoutEnabled: true})
	return errors.Join(client.Ping(ctx).Err(), client.Close())
}

func callGRPC(ctx context.Context, address string, options ...grpc.DialOption) error {
	conn, err := grpc.NewClient("passthrough:///"+address, append(options, grpc.WithTransportCredentials(insecure.NewCredentials()))...)
	if err != nil {
		return err
	}
	_, err = grpc_health_v1.NewHealthClient(conn).Check(ctx, &grpc_health_v1.HealthCheckRequest{})
	return errors.Join(err, conn.Close())
}

type statusError int

func (e statusError) Error() string   { return http.StatusText(int(e)) }
func (e statusError) StatusCode() int { return int(e) }

func TestCheckErrorOfClients(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = silent.Close() }()
	held, err := net.Dial("tcp", silent.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = held.Close() }()
	closed := held.LocalAddr().String() // in use, but without a listener
	expect := func(name string, err error, want string) {
		reply := plugin.CheckError(t.Context(), fmt.Errorf("check: %w", err))
		got := fmt.Sprint(reply.Result, reply.ErrorClass, reply.Status, " ", reply.Detail)
		if !regexp.MustCompile(want).MatchString(got) || regexp.MustCompile("hunter2").MatchString(got) {
			t.Errorf("%s: got %s, want %s without the password", name, got, want)
		}
	}
	for name, call := range map[string]func(context.Context, string) error{
		"net/http": callHTTP,
		"go-redis": callRedis,
		"gRPC":     func(ctx context.Context, address string) error { return callGRPC(ctx, address) },
	} {
		expect(name, call(t.Context(), closed), "FAILURE.*REFUSED.*connection refused")
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		expect(name, call(ctx, silent.Addr().String()), "FAILURE.*TIMEOUT")
		cancel()
	}
	expect("status", statusError(503), "FAILURE.*TARGET_STATUS 503")
	expect("invalid URL", callHTTP(t.Context(), "127.0.0.1:port"), "FAILURE.*invalid port")
	expect("no descriptors", callGRPC(t.Context(), closed, grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
		return nil, os.NewSyscallError("socket", syscall.EMFILE)
	})), "INCONCLUSIVE.*too many open files")
	expect("unknown", errors.New("unexpected greeting"), "FAILURE.*PROTOCOL")
}
