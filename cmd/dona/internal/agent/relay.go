package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"path"
	"sync"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/dodona-project/dodona/internal/process/backoff"
)

var xdsMethods = []string{
	"/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources",
	"/envoy.service.load_stats.v3.LoadReportingService/StreamLoadStats",
}

const (
	streamsPerConn = 100 // hosts allow 250 by default
	openTimeout    = 5 * time.Second
	// Retrying for a while keeps a host restart from increasing the clients' backoff.
	retryFor   = 8 * time.Second
	retryPause = 500 * time.Millisecond
)

// Relay forwards xDS streams to a host, with the agent's identity.
type Relay struct {
	hosts    []string
	creds    credentials.TransportCredentials
	log      *slog.Logger
	warnings rate.Sometimes

	mu      sync.Mutex
	host    int       // index of the host for new connections
	current *hostConn // the connection for new streams, or nil
}

// hostConn is closed with its last stream.
type hostConn struct {
	*grpc.ClientConn
	host, streams int
}

// NewRelay returns a relay that starts at a random host and moves on when it fails.
func NewRelay(hosts []string, creds credentials.TransportCredentials, log *slog.Logger) *Relay {
	return &Relay{hosts: hosts, creds: creds, log: log, warnings: rate.Sometimes{Interval: 10 * time.Second}, host: rand.IntN(len(hosts))}
}

func (r *Relay) register(server *grpc.Server) {
	for _, method := range xdsMethods {
		server.RegisterService(&grpc.ServiceDesc{ServiceName: path.Dir(method[1:]), Streams: []grpc.StreamDesc{{
			StreamName: path.Base(method), ServerStreams: true, ClientStreams: true,
			Handler: func(_ any, client grpc.ServerStream) error { return r.serve(method, client) },
		}}}, nil)
	}
}

// serve finds a host that accepts the stream. If that host fails later, the client
// opens a new stream, since only it can repeat its subscriptions.
func (r *Relay) serve(method string, client grpc.ServerStream) error {
	ctx, giveUp := client.Context(), time.Now().Add(retryFor)
	for attempt := 1; ; attempt++ {
		conn, err := r.acquire()
		if err != nil {
			return err
		}
		accepted, err := forward(conn, method, client)
		failed := err != nil && ctx.Err() == nil
		r.release(conn, failed && (!accepted || status.Code(err) == codes.Unavailable))
		if !failed {
			return err
		}
		// Streams routinely end when the certificate that opened their connection expires.
		if !accepted || status.Code(err) != codes.Unauthenticated {
			r.warnings.Do(func() { r.log.Warn("xDS stream failed", "host", r.hosts[conn.host], "error", err) })
		}
		triedAll := attempt%len(r.hosts) == 0
		if accepted || triedAll && time.Now().After(giveUp) {
			return err
		}
		if triedAll && backoff.Sleep(ctx, retryPause/2+rand.N(retryPause)) != nil {
			return err
		}
	}
}

func (r *Relay) acquire() (*hostConn, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.current == nil || r.current.streams >= streamsPerConn {
		conn, err := grpc.NewClient("passthrough:///"+r.hosts[r.host], grpc.WithTransportCredentials(r.creds),
			grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 30 * time.Second, Timeout: 10 * time.Second}),
			grpc.WithStaticStreamWindowSize(1<<20), grpc.WithStaticConnWindowSize(1<<20))
		if err != nil {
			return nil, fmt.Errorf("connect to %s: %w", r.hosts[r.host], err)
		}
		r.current = &hostConn{ClientConn: conn, host: r.host}
	}
	r.current.streams++
	return r.current, nil
}

func (r *Relay) release(conn *hostConn, failed bool) {
	r.mu.Lock()
	conn.streams--
	unused := conn.streams == 0
	if conn == r.current && failed {
		r.host = (r.host + 1) % len(r.hosts)
	}
	if conn == r.current && (failed || unused) {
		r.current = nil
	}
	r.mu.Unlock()
	if unused {
		_ = conn.Close()
	}
}

// forward reads nothing from the client until the host has accepted the stream.
func forward(conn *hostConn, method string, client grpc.ServerStream) (accepted bool, err error) {
	ctx, cancel := context.WithCancel(client.Context())
	defer cancel()
	slow := time.AfterFunc(openTimeout, cancel)
	host, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, method)
	if err == nil {
		if header, _ := host.Header(); header == nil {
			err = host.RecvMsg(&emptypb.Empty{}) // returns the status
		}
	}
	if !slow.Stop() {
		err = status.Errorf(codes.Unavailable, "the host did not respond within %s", openTimeout)
	}
	if err != nil {
		return false, err
	}
	go func() {
		_ = copyMessages(host.SendMsg, client.RecvMsg) // the other direction reports the error
		_ = host.CloseSend()
	}()
	if err := copyMessages(client.SendMsg, host.RecvMsg); !errors.Is(err, io.EOF) {
		return true, err
	}
	return true, nil
}

// copyMessages needs no xDS types: Empty keeps a message's bytes as unknown fields.
func copyMessages(send, receive func(any) error) error {
	for {
		m := &emptypb.Empty{}
		if err := receive(m); err != nil {
			return err
		}
		if err := send(m); err != nil {
			return err
		}
	}
}
