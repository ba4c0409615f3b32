package host_test

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/dodona-project/dodona/host/internal/testwait"
	"github.com/dodona-project/dodona/host/store/redis/redistest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/identity"
)

// stateRig is a host on its own Redis server, and the clients that call it.
type stateRig struct {
	*running
	redis   *redistest.Server
	replica *redistest.Server
	flags   map[string]string
	tls     *tls.Config // nil without mTLS
	conn    *grpc.ClientConn
	web     *http.Client
}

func (s *stateRig) launch(t *testing.T) {
	s.running = start(t, s.flags)
	s.web = &http.Client{Transport: &http.Transport{TLSClientConfig: s.tls.Clone(), ForceAttemptHTTP2: true}}
	t.Cleanup(s.web.CloseIdleConnections)
	if s.tls == nil {
		s.conn = s.dial()
	} else {
		s.conn = s.connect(credentials.NewTLS(s.tls))
	}
}

// restartAfter stops the host, applies a fault, and starts the host again.
func (s *stateRig) restartAfter(fault func()) {
	check(s.t, s.stop())
	fault()
	s.launch(s.t)
}

func (s *stateRig) erase() { s.redis.Do("FLUSHALL") }

// await waits until the host's store state or alarms contain text.
func (s *stateRig) await(text string) {
	testwait.Eventually(s.t, func() error {
		h, err := donav1.NewHostAdminClient(s.conn).GetHost(s.t.Context(), &donav1.GetHostRequest{})
		if got := fmt.Sprint(h.GetStoreState(), h.GetAlarms()); err == nil && !strings.Contains(got, text) {
			return fmt.Errorf("the host reports %s, want %q", got, text)
		}
		return err
	})
}

func (s *stateRig) loseFile() {
	s.restartAfter(func() { check(s.t, os.Remove(filepath.Join(s.dir, "store.db"))) })
}

func (s *stateRig) adoptErased() {
	s.erase()
	s.await("foreign")
	adopt(s.t, donav1.NewHostAdminClient(s.conn), "erased")
}

func (s *stateRig) adoptAtStart() {
	s.restartAfter(s.erase)
	adopt(s.t, donav1.NewHostAdminClient(s.conn), "erased")
	s.waitReady()
}

// TestEveryCallInEveryState is not parallel, because its load would make other tests' stores time out.
func TestEveryCallInEveryState(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	all := readCatalog(t)
	for name, state := range map[string]struct {
		enter   func(*stateRig)
		reports string
		waiting bool
		mTLS    bool
		replica bool
		local   bool
	}{
		"ready":                            {reports: "ready"},
		"ready, embedded":                  {reports: "ready", local: true},
		"ready, mTLS":                      {reports: "ready", mTLS: true},
		"down at start":                    {enter: func(s *stateRig) { s.restartAfter(s.redis.Kill) }, reports: "not available", waiting: true},
		"down at start, mTLS":              {enter: func(s *stateRig) { s.restartAfter(s.redis.Kill) }, reports: "not available", waiting: true, mTLS: true},
		"foreign at start":                 {enter: func(s *stateRig) { s.restartAfter(s.erase) }, reports: "foreign", waiting: true},
		"missing at start, embedded":       {enter: (*stateRig).loseFile, reports: "foreign", waiting: true, local: true},
		"missing at start, embedded, mTLS": {enter: (*stateRig).loseFile, reports: "foreign", waiting: true, local: true, mTLS: true},
		"down later":                       {enter: func(s *stateRig) { s.redis.Kill() }, reports: "not available"},
		"down later, mTLS":                 {enter: func(s *stateRig) { s.redis.Kill() }, reports: "not available", mTLS: true},
		"frozen later":                     {enter: func(s *stateRig) { s.redis.Stop() }, reports: "not available"},
		"foreign later":                    {enter: (*stateRig).erase, reports: "foreign"},
		"full":                             {enter: func(s *stateRig) { s.redis.Do("CONFIG", "SET", "maxmemory", "1") }, reports: "full"},
		"too few replicas":                 {enter: func(s *stateRig) { s.replica.Kill() }, reports: "too few replicas", replica: true},
		"adopted and held":                 {enter: (*stateRig).adoptErased, reports: "dona store release"},
		"adopted at start and held":        {enter: (*stateRig).adoptAtStart, reports: "dona store release"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := &stateRig{flags: map[string]string{"data-dir": filepath.Join(t.TempDir(), "data"), "http-ops-listen": "127.0.0.1:0"}}
			if !state.local {
				s.redis = redistest.Start(t, redistest.Safe...)
				s.flags["store"] = "redis://" + s.redis.Addr
			}
			if state.replica {
				s.replica = redistest.Start(t, append([]string{"replicaof", "127.0.0.1 " + s.redis.Port()}, redistest.Safe...)...)
				(&redistest.Group{}).AwaitReplicas(t, s.redis, 1)
				s.flags["redis-replicas"] = "1"
			}
			if state.mTLS {
				flags, admin := initCluster(t, s.flags)
				maps.Copy(s.flags, flags)
				s.tls = identity.ClientTLS(admin)
			}
			s.launch(t)
			testwait.Eventually(t, func() error {
				_, err := donav1.NewControlPlaneClient(s.conn).SetFlag(t.Context(), &donav1.SetFlagRequest{Rule: &donav1.FlagRule{Service: "web", Flag: "sample"}})
				return err
			})
			if state.enter != nil {
				state.enter(s)
			}
			s.await(state.reports)

			var calls sync.WaitGroup
			for path, m := range all.methods {
				calls.Go(func() { s.callMethod(path, m, state.waiting) })
			}
			for _, pattern := range all.routes {
				calls.Go(func() { s.callRoute(pattern, all.methods[pattern]) })
			}
			calls.Wait()

			s.await(state.reports)
			check(t, s.stop())
			if strings.Contains(s.log.String(), "panic") {
				t.Error("a call panicked")
			}
		})
	}
}

// withoutStore has the calls that a waiting host serves, and whether their sample succeeds.
var withoutStore = map[string]bool{
	donav1.Access_GetCaller_FullMethodName:         true,
	donav1.HostAdmin_GetHost_FullMethodName:        true,
	donav1.HostAdmin_ListPlugins_FullMethodName:    true,
	donav1.HostAdmin_BackupStore_FullMethodName:    true,
	donav1.HostAdmin_TailPluginLogs_FullMethodName: false,
	donav1.HostAdmin_CheckStore_FullMethodName:     false,
	donav1.HostAdmin_AdoptStore_FullMethodName:     false,
	donav1.HostAdmin_ReleaseStore_FullMethodName:   false,
	grpc_health_v1.Health_Check_FullMethodName:     false,
	grpc_health_v1.Health_Watch_FullMethodName:     true,
	grpc_health_v1.Health_List_FullMethodName:      true,

	"/grpc.reflection.v1.ServerReflection/ServerReflectionInfo":      false,
	"/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": false,
}

// silence is how long a stream of a host that is not waiting is given to send or to end.
const silence = 2 * time.Second

// A sender makes one call, and returns the status of its first response.
type sender func(ctx context.Context, path string, m protoreflect.MethodDescriptor, request *dynamicpb.Message) *status.Status

// callMethod calls a method over every protocol.
func (s *stateRig) callMethod(path string, m protoreflect.MethodDescriptor, waiting bool) {
	senders := map[string]sender{
		"gRPC":          overGRPC(s.conn),
		"gRPC, empty":   overGRPC(s.conn),
		"HTTP Connect":  s.overHTTP(),
		"HTTP JSON":     s.overHTTP(connecthttp.WithProtoJSON()),
		"HTTP gRPC":     s.overHTTP(connecthttp.WithGRPC()),
		"HTTP gRPC-Web": s.overHTTP(connecthttp.WithGRPCWeb()),
	}
	if s.bootstrap != "" && strings.HasPrefix(path, "/dona.v1.Identity/") {
		conn, err := grpc.NewClient(s.bootstrap, grpc.WithTransportCredentials(credentials.NewTLS(s.tls)))
		if err != nil {
			s.t.Error(err)
			return
		}
		defer func() { _ = conn.Close() }()
		senders["bootstrap"] = overGRPC(conn)
	}
	succeeds, served := withoutStore[path]
	streams := m.IsStreamingServer() || m.IsStreamingClient()
	mustRespond := waiting && (succeeds || !served)
	mayStayOpen := streams && !mustRespond
	for protocol, send := range senders {
		filled := !strings.HasSuffix(protocol, "empty")
		got, answered := bounded(s.t.Context(), mayStayOpen, func(ctx context.Context) *status.Status {
			return send(ctx, path, m, sampleRequest(m, filled))
		})
		notServed := strings.Contains(got.Message(), "not served on the HTTP listener")
		denied := s.tls != nil && got.Code() == codes.PermissionDenied
		devOnly := s.tls != nil && strings.HasPrefix(path, "/grpc.reflection.")
		rejected := got.Code() == codes.Unavailable && strings.Contains(got.Message(), "this host is waiting for its store")
		mustSucceed := waiting && succeeds && filled
		var problem string
		switch {
		case !answered && !mayStayOpen:
			problem = "no response"
		case !answered:
		case notServed, denied, devOnly:
		case slices.Contains([]codes.Code{codes.Internal, codes.Unknown, codes.Unimplemented}, got.Code()):
			problem = "unexpected status"
		case rejected != (waiting && !served):
			problem = "wrong admission"
		case mustSucceed && got.Code() != codes.OK:
			problem = "does not work without a store"
		}
		if problem != "" {
			s.t.Errorf("%s over %s: %s: %v", path, protocol, problem, got)
		}
	}
}

// bounded cancels a call that takes too long. It sets no deadline, which the host would obey.
func bounded[T any](ctx context.Context, mayStayOpen bool, call func(context.Context) T) (result T, answered bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	limit := patience
	if mayStayOpen {
		limit = silence
	}
	timer := time.AfterFunc(limit, cancel)
	result = call(ctx)
	return result, timer.Stop()
}

func overGRPC(conn *grpc.ClientConn) sender {
	return func(ctx context.Context, path string, _ protoreflect.MethodDescriptor, request *dynamicpb.Message) *status.Status {
		stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, path)
		if err != nil {
			return status.Convert(err)
		}
		if err := cmp.Or(stream.SendMsg(request), stream.CloseSend()); err != nil && !errors.Is(err, io.EOF) {
			return status.Convert(err)
		}
		if err := stream.RecvMsg(&emptypb.Empty{}); !errors.Is(err, io.EOF) {
			return status.Convert(err)
		}
		return nil
	}
}

func (s *stateRig) url(path string) string {
	if s.tls != nil {
		return "https://" + s.http + path
	}
	return "http://" + s.http + path
}

func (s *stateRig) overHTTP(options ...connecthttp.Option) sender {
	return func(ctx context.Context, path string, m protoreflect.MethodDescriptor, request *dynamicpb.Message) *status.Status {
		client := connect.NewClient(connecthttp.NewTransport(s.web, s.url(""), options...))
		if !m.IsStreamingServer() {
			return connectStatus(client.CallUnary(ctx, connect.Spec{Procedure: path}, request, &emptypb.Empty{}))
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		stream, err := client.CallServerStream(ctx, connect.Spec{Procedure: path, StreamType: connect.StreamTypeServer}, request)
		if err != nil {
			return connectStatus(err)
		}
		result := connectStatus(stream.Receive(&emptypb.Empty{}))
		cancel()
		_ = stream.Close()
		return result
	}
}

func connectStatus(err error) *status.Status {
	if err == nil || err == io.EOF { //nolint:errorlint // only the end of a stream is not wrapped
		return nil
	}
	return status.New(codes.Code(connect.CodeOf(err)), err.Error())
}

var wildcard = regexp.MustCompile(`\{[^}]*\}`)

// callRoute requests a route as curl would, on both HTTP listeners. m is nil unless the route
// is an RPC.
func (s *stateRig) callRoute(pattern string, m protoreflect.MethodDescriptor) {
	method, path, found := strings.Cut(pattern, " ")
	if !found {
		method, path = http.MethodPost, pattern
	}
	path = wildcard.ReplaceAllString(strings.TrimSuffix(path, "{$}"), "web")
	body := []byte(`{"context": {"targetingKey": "sample"}}`)
	if m != nil {
		var err error
		if body, err = protojson.Marshal(sampleRequest(m, true)); err != nil {
			s.t.Error(err)
			return
		}
	}
	mayStayOpen := m != nil && m.IsStreamingServer()
	for _, url := range []string{s.url(path), "http://" + s.ops + path} {
		err, answered := bounded(s.t.Context(), mayStayOpen, func(ctx context.Context) error { return s.request(ctx, method, url, body) })
		if err != nil && (answered || !mayStayOpen) {
			s.t.Errorf("%s %s: %v", method, url, err)
		}
	}
}

// request fails if there is no response, or it reports an internal error.
func (s *stateRig) request(ctx context.Context, method, url string, body []byte) error {
	request, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := s.web.Do(request)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()
	if response.StatusCode == http.StatusInternalServerError {
		text, err := io.ReadAll(response.Body)
		return errors.Join(fmt.Errorf("status 500: %s", text), err)
	}
	return nil
}
