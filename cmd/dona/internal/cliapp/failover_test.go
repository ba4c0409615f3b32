package cliapp

import (
	"context"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/host/loopback"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// scriptedHost fails every call with err, or else succeeds.
type scriptedHost struct {
	donav1.UnimplementedControlPlaneServer
	err error
}

func (h scriptedHost) ListServices(context.Context, *donav1.ListServicesRequest) (*donav1.ListServicesReply, error) {
	return &donav1.ListServicesReply{Services: []string{"web"}}, h.err
}

func (h scriptedHost) WatchStatus(_ *donav1.GetStatusRequest, stream donav1.ControlPlane_WatchStatusServer) error {
	if h.err != nil {
		return h.err
	}
	return stream.Send(&donav1.StatusReply{})
}

func serveScripted(t *testing.T, fail error) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	donav1.RegisterControlPlaneServer(server, scriptedHost{err: fail})
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	return listener.Addr().String()
}

func TestCallsMoveToAHostWithAStore(t *testing.T) {
	noStore := status.Error(codes.Unavailable, "the store is unavailable; see the host log or run dona store info")
	bad, waiting := serveScripted(t, noStore), serveScripted(t, status.Error(codes.Unavailable, "this host is waiting for its store"))
	unknown := serveScripted(t, status.Error(codes.Unavailable, "outcome unknown"))
	good := serveScripted(t, nil)
	for _, c := range []struct {
		name  string
		hosts []string
		want  string // in the error; empty for success
	}{
		{"the third host works", []string{bad, waiting, good}, ""},
		{"no host has a store", []string{waiting, bad}, "store"},
		{"the only host has none", []string{bad}, "the store is unavailable"},
		{"other errors are returned", []string{unknown}, "outcome unknown"},
	} {
		for kind, use := range map[string]func(*App, *Conn) error{
			"call": func(_ *App, c *Conn) error {
				_, err := Call(c, "list", c.Control.ListServices, &donav1.ListServicesRequest{})
				return err
			},
			"watch": func(a *App, c *Conn) error {
				return a.WatchStatus(c, "web", func(*donav1.StatusReply) (bool, error) { return true, nil })
			},
		} {
			t.Run(c.name+"/"+kind, func(t *testing.T) {
				a := New(nil, io.Discard, io.Discard, func(string) string { return "" })
				a.Host, a.Timeout = strings.Join(c.hosts, ","), time.Minute
				err := a.WithHost(t.Context(), func(c *Conn) error { return use(a, c) })
				if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
					t.Errorf("got %v, want %q", err, c.want)
				}
			})
		}
	}
}

func TestALostHostHasItsOwnExitCode(t *testing.T) {
	defer func(d time.Duration) { reconnectTimeout = d }(reconnectTimeout)
	reconnectTimeout = time.Millisecond
	a := New(nil, io.Discard, io.Discard, func(string) string { return "" })
	address, err := loopback.Free()
	if err != nil {
		t.Fatal(err)
	}
	a.Host, a.Timeout = address, time.Minute
	c, err := a.Dial(t.Context(), credentials.NewTLS(nil))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	err = c.WatchVariant("web", "v2", nil)
	if a.Finish(t.Context(), err, nil) != ExitLost || !HasKind(err, "AWAY") || strings.Contains(err.Error()+c.unreachableAdvice(), "--dev") {
		t.Errorf("got %v, and the advice %q", err, c.unreachableAdvice())
	}
}
