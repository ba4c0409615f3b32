package checker

import (
	"context"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/dodona-project/dodona/internal/testing/svidtest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// registry is a control plane that records the first registration and sends no tasks.
type registry struct {
	controlplanev1.UnimplementedCheckerControlPlaneServer
	first atomic.Pointer[controlplanev1.RegisterCheckerRequest]
}

func (r *registry) RegisterChecker(_ context.Context, req *controlplanev1.RegisterCheckerRequest) (*controlplanev1.RegisterCheckerResponse, error) {
	r.first.CompareAndSwap(nil, req)
	return &controlplanev1.RegisterCheckerResponse{ProtocolVersion: 1, MaxInFlight: 1}, nil
}

func (*registry) StreamCheckTasks(_ *controlplanev1.StreamCheckTasksRequest, stream grpc.ServerStreamingServer[controlplanev1.CheckTask]) error {
	<-stream.Context().Done()
	return stream.Context().Err()
}

// With -auto-identity, the checker and instance IDs come from the certificate, which
// must be a checker's and have a private key file.
func TestAutoIdentity(t *testing.T) {
	systest.Long(t)
	s, ca := systest.New(t, systest.Programs(t)), svidtest.NewCA(t, "prod.example")
	own, r := ca.Source("/host/h1"), &registry{}
	l, err := net.Listen("tcp", s.Address())
	systest.Must(t, err)
	server := grpc.NewServer(grpc.Creds(credentials.NewTLS(tlsconfig.MTLSServerConfig(own, own, tlsconfig.AuthorizeAny()))))
	controlplanev1.RegisterCheckerControlPlaneServer(server, r)
	go func() { _ = server.Serve(l) }()
	t.Cleanup(server.Stop)
	ca.Source("/prod/checker/c7").Write(t, s.Path())
	config := s.Write("checker.yaml", "controlPlane: {checkerTLS: {cert: cert.pem, key: key.pem, ca: bundle.pem}}\n")
	program, args := s.Program("proxy-checker"), []string{"-config", config, "-control-plane", l.Addr().String(), "-auto-identity"}
	s.Start("checker", nil, program, args...)
	systest.Until(t, "the registration", func() bool { return r.first.Load() != nil })
	if req := r.first.Load(); req.CheckerId != "c7" || req.InstanceId != "c7" || len(req.Levels) != 3 || len(req.Probes) == 0 {
		t.Errorf("registered as %v", req)
	}

	ca.Source("/prod/worker/w7").Write(t, s.Path())
	if out, code := s.Exec(nil, program, args...); code != systest.ExitUsage || !strings.Contains(out, "/checker/<checker id>") {
		t.Errorf("with a worker's certificate: %d %s", code, out)
	}
	systest.Must(t, os.Chmod(s.Path("key.pem"), 0o644))
	if out, code := s.Exec(nil, program, args...); code != systest.ExitConfig || !strings.Contains(out, "chmod 600") {
		t.Errorf("with a key that others can read: %d %s", code, out)
	}
}
