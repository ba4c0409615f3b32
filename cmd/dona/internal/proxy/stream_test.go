//go:build unix

package proxy_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/websocket"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	testpb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

type echoService struct {
	testpb.UnimplementedTestServiceServer
}

func (echoService) EmptyCall(ctx context.Context, _ *testpb.Empty) (*testpb.Empty, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func (echoService) UnaryCall(ctx context.Context, r *testpb.SimpleRequest) (*testpb.SimpleResponse, error) {
	_ = grpc.SetTrailer(ctx, metadata.Pairs("note-bin", "\x00\xff"))
	return &testpb.SimpleResponse{Payload: r.Payload}, status.Error(codes.Code(r.GetResponseStatus().GetCode()), "100% intended")
}

func (echoService) FullDuplexCall(stream testpb.TestService_FullDuplexCallServer) error {
	for {
		r, err := stream.Recv()
		if err != nil || r.Payload == nil {
			return status.Error(codes.OutOfRange, "end of input")
		}
		if err := stream.Send(&testpb.StreamingOutputCallResponse{Payload: r.Payload}); err != nil {
			return err
		}
	}
}

func grpcBackend(t *testing.T, options ...grpc.ServerOption) (*grpc.Server, string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	systest.Must(t, err)
	s := grpc.NewServer(options...)
	testpb.RegisterTestServiceServer(s, echoService{})
	go func() { _ = s.Serve(l) }()
	t.Cleanup(s.Stop)
	return s, l.Addr().String()
}

func (p *process) grpc(creds credentials.TransportCredentials) (context.Context, testpb.TestServiceClient) {
	conn, err := grpc.NewClient(p.Listen, grpc.WithTransportCredentials(creds))
	systest.Must(p.t, err)
	ctx, cancel := context.WithTimeout(p.t.Context(), systest.Patience)
	p.t.Cleanup(func() { cancel(); _ = conn.Close() })
	return ctx, testpb.NewTestServiceClient(conn)
}

func pingGRPC(t *testing.T, stream testpb.TestService_FullDuplexCallClient) {
	t.Helper()
	systest.Must(t, stream.Send(&testpb.StreamingOutputCallRequest{Payload: &testpb.Payload{Body: []byte("ping")}}))
	reply, err := stream.Recv()
	systest.Must(t, err)
	equal(t, "gRPC echo", string(reply.Payload.Body), "ping")
}

func TestGRPC(t *testing.T) {
	long(t)
	c := startCluster(t, nil)
	server, address := grpcBackend(t)
	c.register("web", "v1", address)
	p := c.proxy("--service", "web", "--upstream-timeout", "3s", "--client-timeout", "3s", "--max-body-bytes", "10", "--failure-status", "NOT_FOUND")
	ctx, api := p.grpc(insecure.NewCredentials())
	for _, code := range []codes.Code{codes.OK, codes.NotFound, codes.Aborted, codes.Internal} {
		var trailer metadata.MD
		reply, err := api.UnaryCall(ctx, &testpb.SimpleRequest{Payload: &testpb.Payload{Body: make([]byte, 2<<20)}, ResponseStatus: &testpb.EchoStatus{Code: int32(code)}}, grpc.Trailer(&trailer))
		equal(t, "status", fmt.Sprint(err), fmt.Sprint(status.Error(code, "100% intended")))
		equal(t, "trailer", strings.Join(trailer["note-bin"], ""), "\x00\xff")
		equal(t, "full payload", len(reply.GetPayload().GetBody()) == 2<<20, code == codes.OK)
		p.awaitMetric(fmt.Sprintf(`requests_total{code="%s",service="web",variant="v1"} 1`, code))
	}
	c.awaitStats(4, 2)

	stream, err := api.FullDuplexCall(ctx)
	systest.Must(t, err)
	pingGRPC(t, stream)
	_, err = api.EmptyCall(ctx, &testpb.Empty{})
	equal(t, "hung call", fmt.Sprint(err), "rpc error: code = DeadlineExceeded desc = upstream request timed out")
	time.Sleep(time.Second)
	pingGRPC(t, stream) // it has been quiet for longer than both timeouts
	systest.Must(t, stream.CloseSend())
	_, err = stream.Recv()
	equal(t, "status after messages", status.Code(err), codes.OutOfRange)

	stream, err = api.FullDuplexCall(ctx)
	systest.Must(t, err)
	pingGRPC(t, stream)
	systest.Must(t, stream.Send(&testpb.StreamingOutputCallRequest{}))
	_, err = stream.Recv()
	equal(t, "ended by the server alone", status.Code(err), codes.OutOfRange)

	stream, err = api.FullDuplexCall(ctx)
	systest.Must(t, err)
	pingGRPC(t, stream)
	server.Stop()
	_, err = stream.Recv()
	equal(t, "broken stream", fmt.Sprint(err), "rpc error: code = Unavailable desc = upstream request failed")
	_, err = api.UnaryCall(ctx, &testpb.SimpleRequest{})
	equal(t, "closed port", status.Code(err), codes.Unavailable)

	ctx, api = c.proxy().grpc(insecure.NewCredentials())
	_, err = api.UnaryCall(ctx, &testpb.SimpleRequest{})
	equal(t, "no rule", fmt.Sprint(err), "rpc error: code = Unimplemented desc = no route matches this request")
}

func TestStreamToAWithdrawnVariantIsClosed(t *testing.T) {
	long(t)
	c := startCluster(t, nil)
	_, address := grpcBackend(t)
	c.register("web", "v1", address)
	ctx, api := c.proxy("--service", "web", "--stream-grace", "100ms").grpc(insecure.NewCredentials())
	stream, err := api.FullDuplexCall(ctx)
	systest.Must(t, err)
	pingGRPC(t, stream)
	c.register("web", "v2", address)
	c.dona("rollout", "weights", "web", "v2=100")
	_, err = stream.Recv()
	equal(t, "status", fmt.Sprint(err), "rpc error: code = Unavailable desc = stream closed; reconnect")
}

// streams serves a WebSocket echo, an HTTP echo, and two events separated by release.
func streams(release <-chan struct{}) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		control := http.NewResponseController(w)
		switch r.URL.Path {
		case "/ws":
			websocket.Handler(func(ws *websocket.Conn) { _, _ = io.Copy(ws, ws) }).ServeHTTP(w, r)
		case "/echo":
			_ = control.EnableFullDuplex()
			for control.Flush() == nil {
				if _, err := io.CopyN(w, r.Body, 4); err != nil {
					return
				}
			}
		default:
			w.Header().Set("Content-Type", "text/event-stream")
			fmt.Fprint(w, "data: 1\n\n")
			_ = control.Flush()
			select {
			case <-release:
				fmt.Fprint(w, "data: 2\n\n")
			case <-r.Context().Done():
			}
		}
	}
}

func expect(t *testing.T, r io.Reader, want string) {
	t.Helper()
	got := make([]byte, len(want))
	_, err := io.ReadFull(r, got)
	systest.Must(t, err)
	equal(t, "stream", string(got), want)
}

func ping(t *testing.T, w io.Writer, r io.Reader) {
	t.Helper()
	_, err := io.WriteString(w, "ping")
	systest.Must(t, err)
	expect(t, r, "ping")
}

func openWebSocket(t *testing.T, conn net.Conn) *websocket.Conn {
	config, err := websocket.NewConfig("ws://shop.test/ws", "http://shop.test")
	systest.Must(t, err)
	ws, err := websocket.NewClient(config, conn)
	systest.Must(t, err)
	ping(t, ws, ws)
	return ws
}

func TestBidirectionalHTTP1(t *testing.T) {
	_, p := proxyTo(t, streams(nil))
	body, upload := io.Pipe()
	defer upload.Close()
	keepAlive := &http.Client{Timeout: systest.Patience, Transport: &http.Transport{}}
	resp, err := keepAlive.Post("http://"+p.Listen+"/echo", "text/plain", body)
	systest.Must(t, err)
	defer resp.Body.Close()
	for range 3 {
		ping(t, upload, resp.Body)
	}
}

func TestStreamsSurviveTimeoutsAndShutdown(t *testing.T) {
	long(t)
	release := make(chan struct{})
	c, p := proxyTo(t, streams(release), "--upstream-timeout", "3s", "--client-timeout", "3s", "--shutdown-timeout", "5m")
	ws := openWebSocket(t, p.send(""))
	events, err := client.Get("http://" + p.Listen)
	systest.Must(t, err)
	defer events.Body.Close()
	expect(t, events.Body, "data: 1\n\n")
	time.Sleep(4 * time.Second)

	p.terminate()
	systest.Until(t, "readiness to fail", func() bool { return p.admin("/readyz") == "503 shutting down\n" })
	close(release)
	equal(t, "rest of the events", summary(events, nil), "200 data: 2\n\n")
	time.Sleep(time.Second) // only the upgraded connection keeps the proxy running
	ping(t, ws, ws)
	systest.Must(t, ws.Close())
	p.wait()
	c.awaitStats(2, 0)
}

func TestShutdownTimeout(t *testing.T) {
	_, p := proxyTo(t, streams(nil), "--shutdown-timeout", "100ms")
	ws := openWebSocket(t, p.send(""))
	p.terminate()
	p.wait()
	_, err := ws.Read(make([]byte, 1))
	equal(t, "read after shutdown", err, io.EOF)
	equal(t, "logged", strings.Contains(readFile(p.accessLog), `"status":101`), true)
}

func TestHalfCloseAfterUpgrade(t *testing.T) {
	const upgrade = "Connection: Upgrade\r\nUpgrade: echo\r\n\r\n"
	_, p := proxyTo(t, func(w http.ResponseWriter, _ *http.Request) {
		if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
			defer conn.Close()
			fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\n"+upgrade)
			all, _ := io.ReadAll(conn)
			_, _ = conn.Write(all)
		}
	})
	conn := p.send("GET / HTTP/1.1\r\nHost: a\r\n" + upgrade)
	equal(t, "upgrade", receive(conn), "101 ")
	fmt.Fprint(conn, "request")
	systest.Must(t, conn.CloseWrite())
	expect(t, conn, "request")
}
