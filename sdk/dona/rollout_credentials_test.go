package dona_test

import (
	"crypto/tls"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/testing/donatest"
	"github.com/dodona-project/dodona/internal/testing/svidtest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// The server is plain gRPC, which does not select the protocol that marks the caller.
func TestReconnectingCallerOfACanaryTellsTheHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := donatest.NewNetwork(t, donatest.Canary(1))
		ca := svidtest.NewCA(t, "example.org")
		host := ca.Source("/host/h1")
		config := tlsconfig.MTLSServerConfig(host, host, tlsconfig.AuthorizeAny())
		var marked atomic.Bool
		config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			marked.Store(slices.Contains(hello.SupportedProtos, protocol.RolloutALPN))
			return nil, nil
		}
		var server *grpc.Server
		start := func() {
			server = grpc.NewServer(grpc.Creds(credentials.NewTLS(config)))
			donav1.RegisterControlPlaneServer(server, n)
			go server.Serve(n.Listen("secure:1")) //nolint:errcheck // it ends with Stop
		}
		start()
		defer func() { server.Stop() }()
		client, err := dona.Dial(t.Context(), "secure:1", dona.WithIdentity(ca.Source("/svc/web")), dona.WithDialer(n.Dial), dona.WithoutCache())
		systest.Must(t, err)
		defer func() { _ = client.Close() }()
		service := client.Service("checkout")
		systest.Must(t, service.Ready(t.Context()))

		for _, underAnalysis := range []bool{false, true, false} {
			snapshot := donatest.Canary(1)
			snapshot.Weights[0].UnderAnalysis = underAnalysis
			n.Publish(snapshot)
			time.Sleep(time.Second)
			server.Stop()
			marked.Store(!underAnalysis)
			start()
			time.Sleep(time.Minute)
			if problem := service.Status().Problem; problem != nil || marked.Load() != underAnalysis {
				t.Errorf("under analysis %v: the hint is %v, and the problem is %v", underAnalysis, marked.Load(), problem)
			}
		}
	})
}
