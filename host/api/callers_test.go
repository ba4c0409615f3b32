package api_test

import (
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/testing/svidtest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

type callersWatch struct {
	t      *testing.T
	stream donav1.Sharing_WatchCallersClient
}

func watchCallers(t *testing.T, conn *grpc.ClientConn, service string) callersWatch {
	stream, err := donav1.NewSharingClient(conn).WatchCallers(ctx(t), &donav1.WatchCallersRequest{Service: service})
	fatal(t, err)
	return callersWatch{t, stream}
}

func (w callersWatch) expect(consumers string, stale bool) {
	w.t.Helper()
	list, err := w.stream.Recv()
	fatal(w.t, err)
	if strings.Join(list.Consumers, " ") != consumers || list.Stale != stale {
		w.t.Fatalf("got %v, want the consumers %q and stale %t", list, consumers, stale)
	}
}

func (w callersWatch) expectEnd(code codes.Code) {
	w.t.Helper()
	if list, err := w.stream.Recv(); status.Code(err) != code {
		w.t.Fatalf("got %v and %v, want %s", list, err, code)
	}
}

func TestWatchCallersFollowsSharing(t *testing.T) {
	ca := svidtest.NewCA(t, domain)
	e := secured(t, ca)
	conn := e.as(mtls(ca.Source("/svc/pay")))
	watchCallers(t, conn, "").expectEnd(codes.InvalidArgument)
	pay := watchCallers(t, conn, "pay")
	pay.expect("*", false)
	e.shareWith("pay", "orders") // which excludes pay itself from discovery
	pay.expect("orders", false)
	e.shareWith("ledger", "pay")
	e.shareWith("pay", "orders", "eu") // neither changes the list
	e.shareWith("pay", "front")
	pay.expect("front", false)
	_, err := e.client.SetSharedService(ctx(t), &donav1.SetSharedServiceRequest{Service: "pay", Delete: true})
	fatal(t, err)
	pay.expect("*", false)
}

func TestWatchCallersAcrossHostsAndStoreOutage(t *testing.T) {
	hosts := twins(t)
	writer, reader := hosts[0], hosts[1]
	pay := watchCallers(t, reader.conn, "pay")
	pay.expect("*", false)
	writer.shareWith("pay", "orders")
	pay.expect("orders", false)

	reader.way.unreadable.Store(true)
	writer.shareWith("pay", "front")
	writer.shareWith("ledger", "pay")
	during := watchCallers(t, reader.conn, "pay")
	during.expect("orders", true)
	during.expectEnd(codes.Unavailable)
	watchCallers(t, reader.conn, "ledger").expectEnd(codes.Unavailable) // an unknown rule is not a missing one

	reader.way.unreadable.Store(false)
	pay.expect("front", false)
}
