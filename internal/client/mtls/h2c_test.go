package mtls_test

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/h2c" //nolint:staticcheck // deprecated, but applications use it
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/dodona-project/dodona/internal/testing/donatest"
	"github.com/dodona-project/dodona/sdk/dona"
)

// TestGRPCBehindAnHTTPHandler serves gRPC as applications with connect-go or grpc-gateway do.
func TestGRPCBehindAnHTTPHandler(t *testing.T) {
	t.Parallel()
	w := newWorld(t, grpcProtocol)
	inner := grpc.NewServer(w.grpcHandler())
	grpc_health_v1.RegisterHealthServer(inner, health.NewServer())
	mux := http.NewServeMux()
	mux.Handle("POST /", inner)
	mux.HandleFunc("GET /healthz", func(http.ResponseWriter, *http.Request) {})
	server := &http.Server{Handler: h2c.NewHandler(mux, &http2.Server{})} //nolint:staticcheck // the same
	t.Cleanup(func() { _ = server.Close() })
	listener := w.listen()
	client := w.dial(w.ca.Source("/svc/pay"))
	config := dona.ServerConfig{HealthPaths: []string{"/healthz", grpc_health_v1.Health_Check_FullMethodName}}
	go func() { _ = client.Serve(server, listener, config) }()
	w.register("pay", listener.Addr().String())
	w.caller("orders", dona.WithMTLS()).await("caller=orders ")

	probe := w.caller("probe")
	donatest.Until(t, "the health check passes", func() bool {
		_, err := grpc_health_v1.NewHealthClient(probe.grpc).Check(t.Context(), &grpc_health_v1.HealthCheckRequest{})
		return err == nil
	})
	probe.expect("PermissionDenied") // on the same connection

	for upgrade, want := range map[string]int{"h2c": http.StatusOK, "websocket": http.StatusForbidden} {
		conn, err := net.Dial("tcp", listener.Addr().String())
		w.must(err)
		defer conn.Close()
		lines := []string{"GET /healthz HTTP/1.1", "Host: pay", "Connection: Upgrade, HTTP2-Settings", "HTTP2-Settings: AAMAAABk", "Upgrade: " + upgrade}
		fmt.Fprint(conn, strings.Join(lines, "\r\n"), "\r\n\r\n")
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		w.must(err)
		defer resp.Body.Close()
		if resp.StatusCode != want {
			t.Errorf("an upgrade to %s gets %s, want %d", upgrade, resp.Status, want)
		}
	}
}
