package mtls_test

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/testing/donatest"
	"github.com/dodona-project/dodona/internal/testing/svidtest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/digest"
	"github.com/dodona-project/dodona/sdk/dona/donagrpc"
	"github.com/dodona-project/dodona/sdk/dona/identity"
)

func TestMain(m *testing.M) { donatest.Main(m) }

const domain = "example.org"

const (
	http1Protocol = "HTTP1"
	http2Protocol = "HTTP2"
	grpcProtocol  = "gRPC"
)

// A world is a fake host with mTLS, and servers and callers that use one protocol.
type world struct {
	donav1.UnimplementedControlPlaneServer
	donav1.UnimplementedSharingServer
	*testing.T

	protocol string
	ca       *svidtest.CA
	host     *grpc.Server
	address  string
	handled  atomic.Int32 // requests that have reached any handler
	people   sync.Map     // those in any heartbeat

	mu        sync.Mutex
	endpoints map[string]string  // addresses by service
	list      *donav1.CallerList // nil = like a host without the RPC
	changed   chan struct{}
	outcomes  []*donav1.CallOutcome
}

func forEachProtocol(t *testing.T, test func(*world)) {
	t.Parallel()
	for _, protocol := range []string{http1Protocol, http2Protocol, grpcProtocol} {
		t.Run(protocol, func(t *testing.T) {
			t.Parallel()
			test(newWorld(t, protocol))
		})
	}
}

func newWorld(t *testing.T, protocol string) *world {
	w := &world{T: t, protocol: protocol, ca: svidtest.NewCA(t, domain), endpoints: map[string]string{}, changed: make(chan struct{})}
	w.share("*")
	id := w.ca.Source("/host/h1")
	w.host = grpc.NewServer(grpc.Creds(credentials.NewTLS(tlsconfig.MTLSServerConfig(id, id, tlsconfig.AuthorizeAny()))))
	donav1.RegisterControlPlaneServer(w.host, w)
	donav1.RegisterSharingServer(w.host, w)
	listener := w.listen()
	w.address = listener.Addr().String()
	go func() { _ = w.host.Serve(listener) }()
	t.Cleanup(w.host.Stop)
	return w
}

func (w *world) must(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w *world) listen() net.Listener {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	w.must(err)
	return listener
}

func (w *world) publish(list *donav1.CallerList) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.list = list
	close(w.changed)
	w.changed = make(chan struct{})
}

func (w *world) share(consumers ...string) {
	w.publish(&donav1.CallerList{Service: "pay", Consumers: consumers})
}

func (w *world) revoke(service string, reinstatedUnix int64) {
	sum := sha256.Sum256([]byte("spiffe://" + domain + "/svc/" + service))
	revoked := &donav1.RevokedIdentity{SpiffeIdSha256: sum[:], ReinstatedUnix: reinstatedUnix}
	w.publish(&donav1.CallerList{Service: "pay", Consumers: []string{"*"}, Revoked: []*donav1.RevokedIdentity{revoked}})
}

func (w *world) WatchCallers(_ *donav1.WatchCallersRequest, stream donav1.Sharing_WatchCallersServer) error {
	for {
		w.mu.Lock()
		list, changed := w.list, w.changed
		w.mu.Unlock()
		if list == nil {
			return status.Error(codes.Unavailable, "no list yet")
		}
		if err := stream.Send(list); err != nil {
			return err
		}
		select {
		case <-changed:
		case <-stream.Context().Done():
			return nil
		}
	}
}

func (w *world) WatchConfig(req *donav1.WatchConfigRequest, stream donav1.ControlPlane_WatchConfigServer) error {
	w.mu.Lock()
	endpoint := &donav1.Endpoint{Id: "a", Address: w.endpoints[req.Service], Variant: "v1", LbWeight: 1}
	w.mu.Unlock()
	snapshot := &donav1.ConfigSnapshot{Service: req.Service, Version: 1, Endpoints: []*donav1.Endpoint{endpoint}}
	sum := digest.OfSnapshot(snapshot)
	snapshot.Checksum = sum[:]
	if err := stream.Send(snapshot); err != nil {
		return err
	}
	<-stream.Context().Done()
	return nil
}

func (w *world) ReportStats(_ context.Context, batch *donav1.StatsBatch) (*donav1.ReportAck, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.outcomes = append(w.outcomes, batch.Calls...)
	return &donav1.ReportAck{AcceptedSequence: batch.Sequence}, nil
}

func (w *world) register(service, address string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.endpoints[service] = address
}

func (w *world) dial(source identity.Source, opts ...dona.Option) *dona.Client {
	defaults := []dona.Option{dona.WithIdentity(source), dona.WithCacheDir(w.TempDir())}
	client, err := dona.Dial(w.Context(), w.address, append(defaults, opts...)...)
	w.must(err)
	w.Cleanup(func() { _ = client.Close() })
	return client
}

// describe is the response of every handler.
func (w *world) describe(ctx context.Context, header []string) string {
	w.handled.Add(1)
	return fmt.Sprintf("caller=%s unit=%s header=%s", dona.CallerFromContext(ctx), dona.FromContext(ctx).Unit, strings.Join(header, ","))
}

// serve registers an mTLS server of pay, and waits until it has a list of callers.
func (w *world) serve(config dona.ServerConfig, opts ...dona.Option) (address string) {
	address = w.start("pay", &config, opts...)
	probe := w.caller("probe", dona.WithMTLS())
	donatest.Until(w, "the server has a list", func() bool { return !strings.Contains(probe.call(), "has not received") })
	w.handled.Store(0)
	return address
}

// start registers a server of the service. It is an ordinary plaintext server if config is nil.
func (w *world) start(service string, config *dona.ServerConfig, opts ...dona.Option) (address string) {
	listener := w.listen()
	client := w.dial(w.ca.Source("/svc/"+service), opts...)
	if w.protocol == grpcProtocol {
		w.serveGRPC(client, listener, config)
	} else {
		w.serveHTTP(client, listener, config)
	}
	w.register(service, listener.Addr().String())
	return listener.Addr().String()
}

// The handlers of /test.Service/Stream ignore their context, and end only with their connection.
func (w *world) serveHTTP(client *dona.Client, listener net.Listener, config *dona.ServerConfig) {
	server := &http.Server{Handler: http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		if r.TLS != nil && (r.ProtoMajor == 2) != (w.protocol == http2Protocol) {
			w.Errorf("the request uses %s", r.Proto)
		}
		fmt.Fprint(out, w.describe(r.Context(), r.Header[protocol.UnitHeader]))
		if r.URL.Path == "/test.Service/Stream" {
			_ = http.NewResponseController(out).Flush()
			<-w.Context().Done()
		}
	})}
	w.Cleanup(func() { _ = server.Close() })
	go func() {
		if config == nil {
			_ = server.Serve(listener)
		} else {
			_ = client.Serve(server, listener, *config)
		}
	}()
}

func (w *world) grpcHandler() grpc.ServerOption {
	return grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		header := metadata.ValueFromIncomingContext(stream.Context(), protocol.UnitMetadataKey)
		err := stream.SendMsg(wrapperspb.Bytes([]byte(w.describe(stream.Context(), header))))
		if method, _ := grpc.MethodFromServerStream(stream); method == "/test.Service/Stream" {
			<-w.Context().Done()
		}
		return err
	})
}

func (w *world) serveGRPC(client *dona.Client, listener net.Listener, config *dona.ServerConfig) {
	handler := w.grpcHandler()
	server := grpc.NewServer(handler)
	if config != nil {
		var err error
		server, err = donagrpc.NewServer(client, *config, handler)
		w.must(err)
	}
	grpc_health_v1.RegisterHealthServer(server, health.NewServer())
	w.Cleanup(server.Stop)
	go func() { _ = server.Serve(listener) }()
}

// A caller calls pay through the SDK, and keeps its connections.
type caller struct {
	w      *world
	client *dona.Client
	http   *http.Client
	grpc   *grpc.ClientConn
	header string // a value of the unit's header that the application sets itself
}

func (w *world) caller(service string, opts ...dona.Option) *caller {
	return w.callerWith(w.ca.Source("/svc/"+service), opts...)
}

func (w *world) callerWith(source identity.Source, opts ...dona.Option) *caller {
	return w.callerOf(w.dial(source, opts...))
}

func (w *world) callerOf(client *dona.Client) *caller {
	c := &caller{w: w, client: client}
	w.must(c.client.Service("pay").Ready(w.Context()))
	config := dona.TransportConfig{}
	if w.protocol == http2Protocol {
		// The base's own TLS settings must not weaken mTLS.
		config.Base = &http.Transport{ForceAttemptHTTP2: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	}
	c.http = &http.Client{Transport: c.client.Transport(config)}
	w.Cleanup(c.http.CloseIdleConnections)
	var err error
	c.grpc, err = grpc.NewClient("dona:///pay", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithResolvers(donagrpc.Resolver(c.client, donagrpc.Config{})))
	w.must(err)
	w.Cleanup(func() { _ = c.grpc.Close() })
	return c
}

// open returns the first part of a response, and a function that waits for its end. An error
// starts with the HTTP status or the gRPC code.
func (c *caller) open(ctx context.Context, method, path string) (first string, wait func() error, err error) {
	if c.w.protocol == grpcProtocol {
		return c.openGRPC(ctx, path)
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://pay"+path, nil)
	c.w.must(err)
	if c.header != "" {
		req.Header.Set(protocol.UnitHeader, c.header)
	}
	resp, err := c.http.Do(req) //nolint:bodyclose // wait closes it
	if err != nil {
		return "", nil, err
	}
	wait = func() error {
		defer resp.Body.Close()
		_, err := io.ReadAll(resp.Body)
		return err
	}
	buffer := make([]byte, 4096)
	n, _ := resp.Body.Read(buffer)
	if resp.StatusCode != http.StatusOK {
		c.w.must(wait())
		return "", nil, fmt.Errorf("%d %s", resp.StatusCode, buffer[:n])
	}
	return string(buffer[:n]), wait, nil
}

func (c *caller) openGRPC(ctx context.Context, method string) (first string, wait func() error, err error) {
	if c.header != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, protocol.UnitMetadataKey, c.header)
	}
	response := &wrapperspb.BytesValue{}
	stream, err := c.grpc.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, method)
	if err == nil {
		err = stream.RecvMsg(response)
	}
	if err != nil {
		return "", nil, fmt.Errorf("%s %s", status.Code(err), status.Convert(err).Message())
	}
	wait = func() error {
		if err := stream.RecvMsg(response); err != io.EOF { //nolint:errorlint // as gRPC specifies
			return err
		}
		return nil
	}
	return string(response.Value), wait, nil
}

// request returns the response, or the text of the error.
func (c *caller) request(unit, method, path string) string {
	response, wait, err := c.open(dona.NewContext(c.w.Context(), dona.Request{Unit: unit}), method, path)
	if err == nil {
		err = wait()
	}
	if err != nil {
		return err.Error()
	}
	return response
}

func (c *caller) call() string { return c.request("", http.MethodPost, "/test.Service/Call") }

func (c *caller) expect(want string) {
	c.w.Helper()
	c.w.expect(c.call(), want)
}

func (c *caller) await(want string) {
	c.w.Helper()
	donatest.Until(c.w, "a call results in "+want, func() bool { return strings.Contains(c.call(), want) })
}

func (w *world) expect(got, want string) {
	w.Helper()
	if !strings.Contains(got, want) {
		w.Errorf("got %q, want %q", got, want)
	}
}

// forbidden and unavailable return how such an error starts in the world's protocol.
func (w *world) forbidden() string { return w.status("403 ", "PermissionDenied ") }

func (w *world) unavailable() string { return w.status("503 ", "Unavailable ") }

func (w *world) status(inHTTP, inGRPC string) string {
	if w.protocol == grpcProtocol {
		return inGRPC
	}
	return inHTTP
}
