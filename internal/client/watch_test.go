package client_test

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/testing/donatest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/digest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// scriptedHost responds to each watch with the next frame, and then ends the stream.
type scriptedHost struct {
	donav1.UnimplementedControlPlaneServer
	address string
	frames  chan *donav1.ConfigSnapshot
}

func startHost(t *testing.T) *scriptedHost {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	h := &scriptedHost{address: listener.Addr().String(), frames: make(chan *donav1.ConfigSnapshot, 1)}
	server := grpc.NewServer()
	donav1.RegisterControlPlaneServer(server, h)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	return h
}

func (h *scriptedHost) WatchConfig(_ *donav1.WatchConfigRequest, stream donav1.ControlPlane_WatchConfigServer) error {
	select {
	case frame := <-h.frames:
		if err := stream.Send(frame); err != nil {
			return err
		}
	case <-stream.Context().Done():
	}
	return status.Error(codes.Unavailable, "cut")
}

func dial(t *testing.T, target string) *client.Client {
	t.Helper()
	options := client.DefaultOptions()
	options.Random = func() float64 { return 0.02 }
	c, err := client.Dial(t.Context(), target, options)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func checkout(version uint64, cookieKey string) *donav1.ConfigSnapshot {
	s := &donav1.ConfigSnapshot{Service: "checkout", Version: version, CookieKey: []byte(cookieKey)}
	sum := digest.OfSnapshot(s)
	s.Checksum = sum[:]
	return s
}

func TestClientsShareAConnection(t *testing.T) {
	h := startHost(t)
	if !client.SameConnection(dial(t, h.address), dial(t, h.address)) {
		t.Error("two clients of one process have two connections to one host")
	}
}

func TestCookieKeyOfARejectedSnapshotIsIgnored(t *testing.T) {
	h := startHost(t)
	corrupt := checkout(7, "corrupt")
	corrupt.Checksum[0]++
	h.frames <- corrupt
	svc := dial(t, h.address).Service("checkout")
	donatest.Until(t, "the snapshot is rejected", func() bool { return strings.Contains(fmt.Sprint(svc.Status().Problem), "checksum") })
	if key := client.CookieKey(svc); key != "" {
		t.Errorf("key %q after a rejected snapshot", key)
	}
	h.frames <- checkout(8, "valid")
	donatest.Until(t, "the valid snapshot is loaded", func() bool { return svc.Status().Version == 8 })
	if key := client.CookieKey(svc); key != "valid" {
		t.Errorf("key %q after a valid snapshot", key)
	}
}

// The timeout is outside the checksum, so it can differ for the same version.
func TestUpstreamTimeoutOfAnUnchangedSnapshot(t *testing.T) {
	h := startHost(t)
	h.frames <- checkout(7, "")
	svc := dial(t, h.address).Service("checkout")
	donatest.Until(t, "the snapshot is loaded", func() bool { return svc.Status().Version == 7 })
	h.frames <- &donav1.ConfigSnapshot{Service: "checkout", Version: 7, Form: donav1.ConfigSnapshot_FORM_UNCHANGED, UpstreamTimeoutMs: 60_000}
	donatest.Until(t, "the timeout applies", func() bool { return client.UpstreamTimeout(svc) == time.Minute })
}
