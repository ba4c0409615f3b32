package donatest

import (
	"context"
	"fmt"
	"log"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/digest"
)

// Network is an in-memory network with a fake host and one client. It runs under
// testing/synctest, so tests can assert exact timeouts and latencies.
type Network struct {
	donav1.UnimplementedControlPlaneServer
	Client   *dona.Client
	HostLink *LossyListener

	t         *testing.T
	settle    func() // waits until the client has handled a snapshot
	listeners sync.Map
	mu        sync.Mutex
	snapshot  *donav1.ConfigSnapshot
	changed   chan struct{}
	batches   []*donav1.StatsBatch
}

// Canary returns a snapshot with all traffic on v2 (canary-0:80 and so on, in eu) and
// v1 on standby (stable:80, in us).
func Canary(endpoints int) *donav1.ConfigSnapshot {
	s := &donav1.ConfigSnapshot{
		Endpoints: []*donav1.Endpoint{{Id: "stable", Address: "stable:80", Variant: "v1", Region: "us", LbWeight: 1}},
		Weights:   []*donav1.VariantWeight{{Variant: "v2", Weight: 100}, {Variant: "v1", Standby: true}},
	}
	for i := range endpoints {
		id := fmt.Sprint("canary-", i)
		s.Endpoints = append(s.Endpoints, &donav1.Endpoint{Id: id, Address: id + ":80", Variant: "v2", Region: "eu", LbWeight: 1})
	}
	return s
}

// NewNetwork serves s for every service and waits until the client has it for checkout.
func NewNetwork(t *testing.T, s *donav1.ConfigSnapshot, opts ...dona.Option) *Network {
	return newNetwork(t, s, opts, synctest.Wait)
}

// NewRealTimeNetwork is NewNetwork outside testing/synctest, for endpoints that have real sockets.
// Publish does not wait for the client.
func NewRealTimeNetwork(t *testing.T, s *donav1.ConfigSnapshot, opts ...dona.Option) *Network {
	return newNetwork(t, s, opts, func() {})
}

func newNetwork(t *testing.T, s *donav1.ConfigSnapshot, opts []dona.Option, settle func()) *Network {
	n := &Network{t: t, changed: make(chan struct{}), settle: settle}
	n.Publish(s)
	server := grpc.NewServer(grpc.MaxConcurrentStreams(250), grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: time.Second}))
	donav1.RegisterControlPlaneServer(server, n)
	n.HostLink = &LossyListener{Listener: n.Listen("host:1")}
	go func() { _ = server.Serve(n.HostLink) }()
	t.Cleanup(server.Stop)
	var err error
	if n.Client, err = dona.Dial(t.Context(), "host:1", append(opts, dona.WithDialer(n.Dial))...); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Client.Close() })
	if err := n.Client.Service("checkout").Ready(t.Context()); err != nil {
		t.Fatal(err)
	}
	return n
}

// Listen opens an address.
func (n *Network) Listen(address string) net.Listener {
	l := bufconn.Listen(1 << 16)
	n.listeners.Store(address, l)
	return l
}

// Dial connects to an address that Listen has opened.
func (n *Network) Dial(ctx context.Context, address string) (net.Conn, error) {
	if l, ok := n.listeners.Load(address); ok {
		return l.(*bufconn.Listener).DialContext(ctx)
	}
	return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
}

// Transport returns an HTTP transport that uses Dial.
func (n *Network) Transport() *http.Transport {
	return &http.Transport{DialContext: func(ctx context.Context, _, address string) (net.Conn, error) { return n.Dial(ctx, address) }}
}

// Publish delivers s as the next version.
func (n *Network) Publish(s *donav1.ConfigSnapshot) {
	s = proto.CloneOf(s)
	sum := digest.OfSnapshot(s)
	n.mu.Lock()
	s.Version, s.Checksum = n.snapshot.GetVersion()+1, sum[:]
	close(n.changed)
	n.snapshot, n.changed = s, make(chan struct{})
	n.mu.Unlock()
	n.settle()
}

// WatchConfig implements the host.
func (n *Network) WatchConfig(req *donav1.WatchConfigRequest, stream donav1.ControlPlane_WatchConfigServer) error {
	for {
		n.mu.Lock()
		s, changed := proto.CloneOf(n.snapshot), n.changed
		n.mu.Unlock()
		s.Service = req.Service
		if err := stream.Send(s); err != nil {
			return err
		}
		select {
		case <-changed:
		case <-stream.Context().Done():
			return nil
		}
	}
}

// ReportStats implements the host.
func (n *Network) ReportStats(_ context.Context, b *donav1.StatsBatch) (*donav1.ReportAck, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.batches = append(n.batches, b)
	return &donav1.ReportAck{AcceptedSequence: b.Sequence}, nil
}

// Batches returns the reports so far.
func (n *Network) Batches() []*donav1.StatsBatch {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.batches)
}

// Unroutable returns how many requests the reports so far count as unroutable.
func (n *Network) Unroutable() (count uint32) {
	for _, b := range n.Batches() {
		for _, p := range b.RoutingProblems {
			count += p.Unroutable
		}
	}
	return count
}

// Expect checks all finished calls to a variant, as in "abandoned 4s, ok 200 1s".
func (n *Network) Expect(variant, want string) {
	n.t.Helper()
	time.Sleep(3 * time.Second)
	var got []string
	for _, b := range n.Batches() {
		for i, c := range slices.Concat(b.Calls, b.Abandoned) {
			class := "failed " + c.Code
			if i >= len(b.Calls) {
				class = "abandoned"
			} else if c.Success {
				class = "ok " + c.Code
			}
			if c.Variant == variant {
				got = append(got, slices.Repeat([]string{fmt.Sprintf("%s %.0fs", class, float64(c.LatencyUs)/1e6)}, int(c.Count))...)
			}
		}
	}
	n.compare("calls to "+variant, got, want)
}

// ExpectOpen checks the latest report of open calls, as in "1 streaming, 2 waiting 5s".
func (n *Network) ExpectOpen(want string) {
	n.t.Helper()
	var got []string
	for _, b := range slices.Backward(n.Batches()) {
		for _, o := range b.Open {
			if o.Streaming {
				got = append(got, fmt.Sprint(o.Count, " streaming"))
			} else {
				got = append(got, fmt.Sprintf("%d waiting %ds", o.Count, o.WaitingMs/1000))
			}
		}
		if got != nil {
			break
		}
	}
	n.compare("open calls", got, want)
}

func (n *Network) compare(what string, got []string, want string) {
	n.t.Helper()
	slices.Sort(got)
	if strings.Join(got, ", ") != want {
		n.t.Errorf("%s: got %q, want %q", what, got, want)
	}
}

// Stub stands in for dona.Dial in examples. It returns a ready client of an in-memory host that
// accepts registrations. The service checkout has one endpoint, at address in eu-west, and a
// boolean flag new-cart that is true for the country CH. stop closes the client and the host.
func Stub(address string) (client *dona.Client, stop func()) {
	s := &donav1.ConfigSnapshot{
		Service: "checkout", Version: 1,
		Endpoints: []*donav1.Endpoint{{Id: "checkout-1", Address: address, Variant: "v1", Region: "eu-west", LbWeight: 100}},
		Flags: []*donav1.FlagRule{{
			Flag: "new-cart", Type: donav1.FlagType_FLAG_TYPE_BOOL, HashVersion: 2, DefaultVariant: "off",
			Values:    []*donav1.FlagValue{{Variant: "on", Json: "true"}, {Variant: "off", Json: "false"}},
			Targeting: []*donav1.TargetingRule{{Attribute: "country", Values: []string{"CH"}, Variant: "on"}},
		}},
	}
	sum := digest.OfSnapshot(s)
	s.Checksum = sum[:]
	listener, server := bufconn.Listen(1<<16), grpc.NewServer()
	donav1.RegisterControlPlaneServer(server, stub{&Network{snapshot: s}})
	go func() { _ = server.Serve(listener) }()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	dial := func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }
	client, err := dona.Dial(ctx, "stub:1", dona.WithDialer(dial))
	if err == nil {
		err = client.Service(s.Service).Ready(ctx)
	}
	if err != nil {
		log.Fatal(err)
	}
	return client, func() { _ = client.Close(); server.Stop() }
}

type stub struct{ *Network }

func (stub) RegisterEndpoint(stream donav1.ControlPlane_RegisterEndpointServer) error {
	for err := stream.SendHeader(metadata.Pairs("dona-lease-id", "lease-1")); err == nil; {
		_, err = stream.Recv()
	}
	return stream.SendAndClose(&donav1.RegisterAck{})
}

func (stub) GetDrainStatus(context.Context, *donav1.GetDrainStatusRequest) (*donav1.DrainStatus, error) {
	return &donav1.DrainStatus{Withdrawn: true}, nil
}
