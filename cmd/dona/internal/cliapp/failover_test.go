package cliapp

import (
	"cmp"
	"context"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/process/loopback"
	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/testing/reasontest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// scriptedHost fails one call with each of errs, and then succeeds.
type scriptedHost struct {
	donav1.UnimplementedControlPlaneServer
	errs chan error // closed
}

func (h scriptedHost) ListServices(context.Context, *donav1.ListServicesRequest) (*donav1.ListServicesReply, error) {
	return &donav1.ListServicesReply{Services: []string{"web"}}, <-h.errs
}

func (h scriptedHost) WatchStatus(_ *donav1.GetStatusRequest, stream donav1.ControlPlane_WatchStatusServer) error {
	if err := <-h.errs; err != nil {
		return err
	}
	return stream.Send(&donav1.StatusReply{})
}

func serveScripted(t *testing.T, failures ...error) string {
	t.Helper()
	errs := make(chan error, len(failures))
	for _, err := range failures {
		errs <- err
	}
	close(errs)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	donav1.RegisterControlPlaneServer(server, scriptedHost{errs: errs})
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	return listener.Addr().String()
}

func TestCallsMoveToAHostWithAStore(t *testing.T) {
	noStore := reasontest.Error(codes.Unavailable, protocol.StoreUnavailable, "the store is unavailable; see the host log or run dona store info")
	bad := slices.Repeat([]error{noStore}, 1000)
	waiting := slices.Repeat([]error{reasontest.Error(codes.Unavailable, protocol.StoreUnavailable, "this host is waiting for its store")}, 1000)
	for _, c := range []struct {
		name    string
		hosts   [][]error
		timeout time.Duration
		want    string // in the error; empty for success
	}{
		{"the third host works", [][]error{bad, waiting, nil}, 0, ""},
		{"the store returns", [][]error{bad[:2]}, 0, ""},
		{"the store returns to one host", [][]error{bad[:2], waiting}, 0, ""},
		{"no host has a store", [][]error{waiting, bad}, 3 * time.Second, "store"},
		{"the only host has none", [][]error{bad}, 3 * time.Second, "the store is unavailable"},
		{"a full store needs an operator", [][]error{{reasontest.Error(codes.Unavailable, protocol.StoreFull, "store: no space left")}}, 0, "free or add space"},
		{"other errors are returned", [][]error{{noStore, status.Error(codes.Unavailable, "outcome unknown")}}, 0, "outcome unknown"},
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
				t.Parallel()
				var hosts []string
				for _, failures := range c.hosts {
					hosts = append(hosts, serveScripted(t, failures...))
				}
				a := New(nil, io.Discard, io.Discard, func(string) string { return "" })
				a.Host, a.Timeout = strings.Join(hosts, ","), time.Minute
				err := a.WithHost(t.Context(), func(conn *Conn) error {
					conn.Timeout = cmp.Or(c.timeout, conn.Timeout)
					return use(a, conn)
				})
				if (err == nil) != (c.want == "") || err != nil && (!strings.Contains(err.Error(), c.want) || !HasKind(err, "UNAVAILABLE")) {
					t.Errorf("got %v, want %q", err, c.want)
				}
			})
		}
	}
}

func TestCallReturnsToItsHostIfTheOtherFails(t *testing.T) {
	closed, err := loopback.Free()
	if err != nil {
		t.Fatal(err)
	}
	noStore := reasontest.Error(codes.Unavailable, protocol.StoreUnavailable, "the store is unavailable")
	a := New(nil, io.Discard, io.Discard, func(string) string { return "" })
	a.Host, a.Timeout = serveScripted(t, noStore, noStore)+","+closed, time.Minute
	if err := a.WithHost(t.Context(), func(c *Conn) error {
		_, err := Call(c, "list", c.Control.ListServices, &donav1.ListServicesRequest{})
		return err
	}); err != nil {
		t.Error(err)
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
