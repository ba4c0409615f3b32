//go:build linux

package sidecar

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// A shop is a gRPC server, and what it has seen.
type shop struct {
	address  string
	open     atomic.Int64 // calls
	flooded  atomic.Int64 // messages that Flood has sent
	canceled atomic.Int64 // calls of Watch
}

var bulk = wrapperspb.String(strings.Repeat("x", 64<<10))

func (s *system) serveShop() *shop {
	l := s.listen()
	app := &shop{address: l.Addr().String()}
	// A fixed window keeps the memory of the test small.
	server := grpc.NewServer(grpc.UnknownServiceHandler(app.handle), grpc.StaticStreamWindowSize(64<<10))
	s.Cleanup(server.Stop)
	go func() { _ = server.Serve(l) }()
	return app
}

func (app *shop) handle(_ any, stream grpc.ServerStream) error {
	app.open.Add(1)
	defer app.open.Add(-1)
	ctx := stream.Context()
	method, _ := grpc.Method(ctx)
	switch path.Base(method) {
	case "Echo":
		for message := new(wrapperspb.StringValue); stream.RecvMsg(message) == nil; {
			if err := stream.SendMsg(message); err != nil {
				return err
			}
		}
	case "Describe":
		_, hasDeadline := ctx.Deadline()
		seen := fmt.Sprintf("%q %t", metadata.ValueFromIncomingContext(ctx, "order-bin"), hasDeadline)
		stream.SetTrailer(metadata.Pairs("cost", "1", "cost", "2"))
		return errors.Join(stream.SendHeader(metadata.Pairs("shelf", "7")), stream.SendMsg(wrapperspb.String(seen)))
	case "Fail":
		return status.Error(codes.FailedPrecondition, "100% ausverkauft: größer")
	case "Watch":
		if err := stream.SendMsg(wrapperspb.String("first")); err != nil {
			return err
		}
		<-ctx.Done()
		app.canceled.Add(1)
	case "Ignore":
		<-ctx.Done()
	case "Flood":
		for stream.SendMsg(bulk) == nil {
			app.flooded.Add(1)
		}
	}
	return nil
}

func (s *system) channel(address string) *grpc.ClientConn {
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStaticStreamWindowSize(64<<10))
	s.Must(err)
	s.Cleanup(func() { _ = conn.Close() })
	return conn
}

func openStream(ctx context.Context, conn *grpc.ClientConn, method string) (grpc.ClientStream, error) {
	return conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/shop.Shop/"+method)
}

// echoTen makes ten calls, and describes how they went.
func echoTen(ctx context.Context, conn *grpc.ClientConn) string {
	for i := range 10 {
		if err := conn.Invoke(ctx, "/shop.Shop/Echo", wrapperspb.String("order"), new(wrapperspb.StringValue)); err != nil {
			return fmt.Sprint("call ", i, ": ", err)
		}
	}
	return "10 calls"
}

// awaitStandstill returns once a counter has risen, and has then kept its value for a second.
func awaitStandstill(ctx context.Context, counter *atomic.Int64) {
	for last := int64(0); ctx.Err() == nil; time.Sleep(time.Second) {
		now := counter.Load()
		if now > 0 && now == last {
			return
		}
		last = now
	}
}

// stallUploads returns when the uploads cannot send any more. It counts those that fail.
func (s *system) stallUploads(ctx context.Context, conn *grpc.ClientConn, count int) (failed *atomic.Int64) {
	var sent atomic.Int64
	failed = new(atomic.Int64)
	for range count {
		stream, err := openStream(ctx, conn, "Ignore")
		s.Must(err)
		go func() {
			for stream.SendMsg(bulk) == nil {
				sent.Add(1)
			}
			failed.Add(1)
		}()
	}
	awaitStandstill(ctx, &sent)
	return failed
}

// watch opens streams that last as long as ctx, and returns how many have got their first message.
func watch(ctx context.Context, conn *grpc.ClientConn, count int) int64 {
	var started atomic.Int64
	var all sync.WaitGroup
	for range count {
		all.Go(func() {
			stream, err := openStream(ctx, conn, "Watch")
			if err == nil && stream.RecvMsg(new(wrapperspb.StringValue)) == nil {
				started.Add(1)
			}
		})
	}
	all.Wait()
	return started.Load()
}

// edge starts dona proxy for a service.
func (s *system) edge(service, variables, flags string) string {
	address := s.Address()
	p := s.Background("edge-"+service, "env %s dona proxy --listen %s --service %s --access-log= --identity %s %s", variables, address, service, s.identity("edge"), flags)
	s.Cleanup(func() {
		if s.Failed() {
			s.Logf("log of %s:\n%s", p.Name, p.Output())
		}
	})
	return address
}

func (s *system) awaitShop(address string) {
	systest.Until(s, "the shop", func() bool { return echoTen(s.Context(), s.channel(address)) == "10 calls" })
}

func TestAPublicListenerResetsStalledStreamsThatTakeTooMuchMemory(t *testing.T) {
	s := newSystem(t)
	app := s.serveShop()
	s.start("register", "shop", "--variant v1 --address %s", app.address)
	front := s.edge("shop", "GOMEMLIMIT=128MiB", "--upstream-timeout 1h --client-timeout 1h")
	s.awaitShop(front)
	const streams, fit = 150, 64

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	conn := s.channel(front)
	healthy, err := openStream(t.Context(), conn, "Echo")
	s.Must(err)
	failed := s.stallUploads(ctx, conn, streams)
	systest.Until(t, "uploads to be reset", func() bool { return failed.Load() >= streams-fit && app.open.Load() <= fit+1 })
	s.Must(errors.Join(healthy.SendMsg(bulk), healthy.RecvMsg(new(wrapperspb.StringValue))))
	cancel()

	for range streams {
		_, err := openStream(t.Context(), conn, "Flood")
		s.Must(err)
	}
	awaitStandstill(t.Context(), &app.flooded)
	systest.Until(t, "downloads to be reset", func() bool { return app.open.Load() <= fit+1 })
	s.Must(errors.Join(healthy.SendMsg(bulk), healthy.RecvMsg(new(wrapperspb.StringValue))))
}

func TestChannelsWithManyStreamsLeaveRoomForOtherClients(t *testing.T) {
	s := newSystem(t)
	app := s.serveShop()
	s.start("register", "shop", "--variant v1 --address %s", app.address)
	const limit, channels, ordinary = 500, 4, 250
	front := s.edge("shop", "", fmt.Sprint("--max-connections ", limit))
	s.awaitShop(front)

	ctx, cancel := context.WithTimeout(t.Context(), systest.Patience)
	defer cancel()
	var started int64
	for range channels {
		started += watch(ctx, s.channel(front), limit)
	}
	if extra := started - channels*ordinary; extra < limit || extra > limit*11/10 {
		t.Errorf("%d streams have started, of which about %d should be beyond the first %d of a channel", started, limit, ordinary)
	}
	s.expect(echoTen(ctx, s.channel(front)), "10 calls")
}

// One unread upload fills the connection's window of such a server.
func TestAStalledUploadToGosServerDoesNotBlockOtherCallers(t *testing.T) {
	s := newSystem(t)
	_, app := s.serveHTTP(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/shop.Shop/Ignore" {
			<-r.Context().Done()
			return
		}
		body, _ := io.ReadAll(r.Body) // the caller notices a failure
		w.Header().Set("Content-Type", "application/grpc")
		w.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
		_, _ = w.Write(body)
	})
	s.secure("shop", "", app)
	_, local := s.caller("web", "shop", "")
	s.awaitShop(local)

	s.stallUploads(t.Context(), s.channel(local), 1)
	other := s.channel(local)
	systest.Until(t, "calls beside the upload", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		return echoTen(ctx, other) == "10 calls"
	})
}
