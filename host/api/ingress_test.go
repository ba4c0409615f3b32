package api_test

import (
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/dodona-project/dodona/internal/testing/svidtest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// watchIngress returns a function that requires the next message to list these hosts.
func watchIngress(t *testing.T, conn *grpc.ClientConn, region string) func(hosts string) {
	stream, err := donav1.NewControlPlaneClient(conn).WatchIngress(ctx(t), &donav1.WatchIngressRequest{CallerRegion: region})
	fatal(t, err)
	return func(want string) {
		t.Helper()
		list, err := stream.Recv()
		fatal(t, err)
		var hosts []string
		for _, rule := range list.Rules {
			hosts = append(hosts, rule.Host)
		}
		if got := strings.Join(hosts, " "); got != want {
			t.Fatalf("got rules for %q, want %q", got, want)
		}
	}
}

func (e *edge) shareWith(service, consumer string, regions ...string) {
	_, err := e.client.SetSharedService(ctx(e.t), &donav1.SetSharedServiceRequest{Service: service, Consumers: []string{consumer}, AllowedRegions: regions})
	fatal(e.t, err)
}

func (e *edge) setIngress(service, host string, remove bool) {
	_, err := e.client.SetIngress(ctx(e.t), &donav1.SetIngressRequest{Service: service, Host: host, Delete: remove})
	fatal(e.t, err)
}

func TestWatchIngressFollowsSharing(t *testing.T) {
	ca := svidtest.NewCA(t, domain)
	e := secured(t, ca)
	conn := e.as(mtls(ca.Source("/svc/edge")))
	eu, us := watchIngress(t, conn, "eu"), watchIngress(t, conn, "us")
	eu("")
	us("")
	e.shareWith("billing", "backoffice")
	e.setIngress("billing", "billing.test", false)
	e.shareWith("shop", "edge")
	e.setIngress("shop", "shop.test", false)
	eu("shop.test")
	us("shop.test")
	e.shareWith("billing", "edge", "eu")
	eu("billing.test shop.test")
	e.shareWith("shop", "backoffice")
	eu("billing.test")
	us("")
	e.setIngress("billing", "billing.test", true)
	eu("")
}

func TestWatchIngressAcrossHostsAndStoreOutage(t *testing.T) {
	hosts := twins(t)
	writer, reader := hosts[0], hosts[1]
	expect := watchIngress(t, reader.conn, "")
	expect("")
	writer.shareWith("shop", "*")
	writer.setIngress("shop", "a.test", false)
	expect("a.test")
	reader.way.shut.Store(true)
	writer.setIngress("shop", "b.test", false)
	watchIngress(t, reader.conn, "")("a.test")
	reader.way.shut.Store(false)
	expect("a.test b.test")
}
