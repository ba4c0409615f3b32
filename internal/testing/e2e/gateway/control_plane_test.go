package gateway

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/internal/routing/pooldigest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// controlPlane is a fake host for one gateway. Unlike a real one, it can hold back
// snapshots, skew its clock and reject the gateway on demand.
type controlPlane struct {
	controlplanev1.UnimplementedWorkerControlPlaneServer
	system  *systest.System
	address string
	server  *grpc.Server

	// Set these before the gateway starts.
	hold     chan struct{} // if not nil, no snapshot is sent until it is closed
	validity time.Duration
	maxStale time.Duration
	margin   *durationpb.Duration
	skew     time.Duration            // of this host's clock
	usable   map[string]time.Duration // lifetime of a proxy from each snapshot, by ID

	mu           sync.Mutex
	content      *controlplanev1.WorkerSnapshot
	version      uint64
	sent         time.Time // just before the last snapshot was sent
	change       chan struct{}
	draining     bool
	rejects      bool // ends the session at the next push
	registered   *controlplanev1.RegisterWorkerRequest
	last         *controlplanev1.ReportRuntimeRequest
	outcomes     []*controlplanev1.Outcome
	releaseAfter int // draining reports until the worker owns nothing
}

// silentListener stops accepting when it is closed but keeps its socket, so that a
// stopped control plane times out instead of refusing connections.
type silentListener struct{ *net.TCPListener }

func (l silentListener) Close() error { return l.SetDeadline(time.Unix(1, 0)) }

func startControlPlane(t *testing.T, content *controlplanev1.WorkerSnapshot, options ...grpc.ServerOption) *controlPlane {
	t.Helper()
	p := &controlPlane{
		system: systest.New(t, systest.Programs(t)), server: grpc.NewServer(options...),
		content: content, change: make(chan struct{}), validity: 10 * time.Minute, maxStale: 20 * time.Minute,
	}
	p.address = p.system.Address()
	l, err := net.Listen("tcp", p.address)
	systest.Must(t, err)
	controlplanev1.RegisterWorkerControlPlaneServer(p.server, p)
	go func() { _ = p.server.Serve(silentListener{l.(*net.TCPListener)}) }()
	t.Cleanup(func() {
		p.server.Stop()
		_ = l.Close()
	})
	return p
}

// locked runs f with exclusive access to the state.
func (p *controlPlane) locked(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
}

// await waits for a condition on the state.
func (p *controlPlane) await(t *testing.T, what string, ok func() bool) {
	t.Helper()
	systest.Until(t, what, func() (done bool) {
		p.locked(func() { done = ok() })
		return done
	})
}

// push sends a new snapshot on each stream.
func (p *controlPlane) push() {
	p.locked(func() {
		close(p.change)
		p.change = make(chan struct{})
	})
}

func (p *controlPlane) RegisterWorker(_ context.Context, r *controlplanev1.RegisterWorkerRequest) (*controlplanev1.RegisterWorkerResponse, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.registered = r; p.rejects {
		return nil, status.Error(codes.PermissionDenied, "not this one")
	}
	return &controlplanev1.RegisterWorkerResponse{
		SessionId: "session", OwnershipEpoch: 1, MaxStaleAge: durationpb.New(p.maxStale), SessionTtl: durationpb.New(30 * time.Second),
		RuntimeInterval: durationpb.New(100 * time.Millisecond), MaxRuntimeCounters: 4096, MaxOutcomeBatch: 512, ProtocolVersion: 1,
		SafetyMargin: p.margin,
	}, nil
}

func (p *controlPlane) WatchSnapshots(_ *controlplanev1.WatchSnapshotsRequest, stream grpc.ServerStreamingServer[controlplanev1.SnapshotUpdate]) error {
	if p.hold != nil {
		select {
		case <-p.hold:
		case <-stream.Context().Done():
			return stream.Context().Err()
		}
	}
	for {
		p.mu.Lock()
		if p.rejects {
			p.mu.Unlock()
			return status.Error(codes.FailedPrecondition, "the session is over")
		}
		p.version++
		s := proto.CloneOf(p.content)
		change := p.change
		s.Version, s.OwnershipEpoch, s.ClusterId = p.version, 1, "prod"
		p.sent = time.Now()
		s.GeneratedAt, s.ValidUntil = timestamppb.New(p.sent.Add(p.skew)), timestamppb.New(p.sent.Add(p.skew+p.validity))
		for _, proxy := range s.GetProxies() {
			if left := p.usable[proxy.GetProxyId()]; left > 0 {
				proxy.UsableUntil = timestamppb.New(p.sent.Add(p.skew + left))
			}
		}
		p.mu.Unlock()
		sum := pooldigest.OfSnapshot(s)
		s.Checksum = sum[:]
		if err := stream.Send(&controlplanev1.SnapshotUpdate{Update: &controlplanev1.SnapshotUpdate_Full{Full: s}}); err != nil {
			return err
		}
		select {
		case <-change:
		case <-stream.Context().Done():
			return stream.Context().Err()
		}
	}
}

func (p *controlPlane) AcknowledgeSnapshot(context.Context, *controlplanev1.AcknowledgeSnapshotRequest) (*controlplanev1.AcknowledgeSnapshotResponse, error) {
	return &controlplanev1.AcknowledgeSnapshotResponse{}, nil
}

func (p *controlPlane) ReportRuntime(_ context.Context, r *controlplanev1.ReportRuntimeRequest) (*controlplanev1.ReportRuntimeResponse, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.last, p.draining = r, p.draining || r.GetDraining()
	response := &controlplanev1.ReportRuntimeResponse{AcceptedSequence: r.GetReportSequence()}
	if r.GetDraining() { // a real host revokes a draining worker's proxies
		for _, proxy := range p.content.GetProxies() {
			response.RevokeProxyIds = append(response.RevokeProxyIds, proxy.GetProxyId())
		}
		p.releaseAfter--
		response.OwnsProxies = p.releaseAfter > 0
	}
	return response, nil
}

func (p *controlPlane) ReportOutcomes(stream grpc.ClientStreamingServer[controlplanev1.OutcomeBatch, controlplanev1.ReportOutcomesResponse]) error {
	last := uint64(0)
	for {
		b, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return stream.SendAndClose(&controlplanev1.ReportOutcomesResponse{AcceptedSequence: last})
		}
		if err != nil {
			return err
		}
		last = b.GetSequence()
		p.mu.Lock()
		p.outcomes = append(p.outcomes, b.GetOutcomes()...)
		p.mu.Unlock()
	}
}
