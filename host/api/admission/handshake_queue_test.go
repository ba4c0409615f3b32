package admission

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"google.golang.org/grpc/credentials"

	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/testing/svidtest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/sdk/dona/identity"
)

func TestHandshakesArePaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, begin := make(handshakeQueue, 2), time.Now()
		if !q.awaitTurn() || time.Since(begin) > 0 {
			t.Error("a single connection had to wait")
		}
		var admitted atomic.Int32
		var clients sync.WaitGroup
		for range 2000 {
			clients.Go(func() {
				if q.awaitTurn() {
					admitted.Add(1)
				}
			})
		}
		clients.Wait()
		if n, took := admitted.Load(), time.Since(begin); n < 740 || n > 760 || took > maxHandshakeWait {
			t.Errorf("admitted %d connections in %v, want 250 a second", n, took)
		}
		if !q.awaitTurn() {
			t.Error("a connection after the burst was rejected")
		}
	})
}

func TestRolloutCallersPassABacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca, backlogs := svidtest.NewCA(t, "example.org"), 0
		m, err := newMetrics(prometheus.NewRegistry())
		systest.Must(t, err)
		g := newConnGate(Options{
			Identity: ca.Source("/host/h1"), TrustDomain: spiffeid.RequireTrustDomainFromString("example.org"),
			Reauthorise: time.Hour, Logger: hclog.NewNullLogger(), OnBacklog: func() { backlogs++ },
		}, m)
		g.handshakes = nil // no turn ever comes
		connect := func(protocols ...string) (clientErr, hostErr error) {
			near, far := net.Pipe()
			defer near.Close()
			var host sync.WaitGroup
			host.Go(func() {
				var conn net.Conn
				if conn, _, hostErr = g.ServerHandshake(far); hostErr == nil {
					_ = near.Close() // or the alert of Close would wait for a reader
					_ = conn.Close()
				}
			})
			config := identity.ClientTLS(ca.Source("/svc/web"))
			config.NextProtos = protocols
			_, _, clientErr = credentials.NewTLS(config).ClientHandshake(context.Background(), "host", near)
			host.Wait()
			return clientErr, hostErr
		}
		if err := errors.Join(connect(protocol.RolloutALPN)); err != nil || backlogs != 0 {
			t.Errorf("a caller in a rollout got %v", err)
		}
		clientErr, hostErr := connect()
		if !errors.Is(clientErr, io.EOF) || !errors.Is(hostErr, errHandshakeBacklog) {
			t.Errorf("another client got %v, and the host %v; want a closed connection and the backlog", clientErr, hostErr)
		}
		if backlogs != 1 || g.total != 0 {
			t.Errorf("got %d backlogs and %d counted connections, want 1 and 0", backlogs, g.total)
		}
	})
}

func TestLongWaitIsABacklogWithoutARejection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for wait, want := range map[time.Duration]bool{clientPatience / 2: false, 2 * clientPatience: true} {
			backlog := false
			g := &connGate{opts: Options{OnBacklog: func() { backlog = true }}}
			queue := make(handshakeQueue, 1)
			queue <- struct{}{}
			time.AfterFunc(wait, func() { <-queue })
			if admitted := g.awaitTurn(queue); !admitted || backlog != want {
				t.Errorf("after %v: admitted is %v, and backlog is %v", wait, admitted, backlog)
			}
		}
	})
}
