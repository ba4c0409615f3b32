package donagrpc_test

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/testing/donatest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/donagrpc"
)

var returning = &donav1.Endpoint{Id: "a", Address: "a:80", Variant: "v1", LbWeight: 100}

// lossyService is a service whose endpoints can lose their connections, and a caller that has used it.
type lossyService struct {
	*donatest.Network
	t         *testing.T
	api       grpc_testing.TestServiceClient
	instances []*instance
	listeners []*donatest.LossyListener
}

func newLossyService(t *testing.T, endpoints ...*donav1.Endpoint) *lossyService {
	s := &lossyService{Network: donatest.NewNetwork(t, &donav1.ConfigSnapshot{Endpoints: endpoints}), t: t}
	for _, e := range endpoints {
		i, l := &instance{id: e.Id}, &donatest.LossyListener{Listener: s.Listen(e.Address)}
		server := grpc.NewServer()
		grpc_testing.RegisterTestServiceServer(server, i)
		go func() { _ = server.Serve(l) }()
		t.Cleanup(server.Stop)
		s.instances, s.listeners = append(s.instances, i), append(s.listeners, l)
	}
	s.api = connect(t, s.Client, donagrpc.Config{}, grpc.WithContextDialer(s.Dial))
	s.expectSuccess()
	return s
}

func (s *lossyService) expectSuccess() {
	s.t.Helper()
	for range 4 {
		if _, _, err := ask(s.t.Context(), s.api); err != nil {
			s.t.Fatal(err)
		}
		synctest.Wait()
	}
}

func TestReturningEndpointFailsNoCall(t *testing.T) {
	for name, snapshots := range donatest.Outages(returning) {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newLossyService(t, returning)
				s.listeners[0].Lose()
				for _, snapshot := range snapshots {
					time.Sleep(time.Minute)
					s.Publish(snapshot)
				}
				s.expectSuccess()
			})
		})
	}
}

func TestReturnKeepsWorkingStreams(t *testing.T) {
	for name, snapshots := range donatest.Outages(returning) {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newLossyService(t, returning)
				stream, err := s.api.FullDuplexCall(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				for _, snapshot := range snapshots {
					s.Publish(snapshot)
					_ = stream.Send(&grpc_testing.StreamingOutputCallRequest{}) // Recv returns its error
					if _, err := stream.Recv(); err != nil {
						t.Fatal(err)
					}
				}
			})
		})
	}
}

// The endpoint's certificate may have expired, so that only the old connection works.
func TestOtherChangesKeepTheConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newLossyService(t, returning)
		lighter := &donav1.Endpoint{Id: "a", Address: "a:80", Variant: "v1", LbWeight: 1}
		s.Publish(&donav1.ConfigSnapshot{Endpoints: []*donav1.Endpoint{lighter, {Id: "b", Address: "b:80", Variant: "v1", LbWeight: 1}}})
		s.expectSuccess()
		s.Publish(donatest.Outages(returning)["silent"][0])
		s.expectSuccess()
		if n := s.listeners[0].Accepted.Load(); n != 1 {
			t.Errorf("%d connections, want 1", n)
		}
	})
}

func TestEndOfAnEjectionFailsNoCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newLossyService(t, returning, &donav1.Endpoint{Id: "b", Address: "b:80", Variant: "v1", LbWeight: 100})
		failure := status.Error(codes.Internal, "broken")
		s.instances[0].fail.Store(&failure)
		for range 20 {
			_, _, _ = ask(t.Context(), s.api)
		}
		synctest.Wait()
		s.instances[0].fail.Store(nil)
		s.listeners[0].Lose()
		time.Sleep(time.Minute)
		before := s.instances[0].calls.Load()
		s.expectSuccess()
		if s.instances[0].calls.Load() == before {
			t.Error("the endpoint is still ejected")
		}
	})
}

// The snapshot of a caller that was cut off shows no change.
func TestReturningCallerFailsNoCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newLossyService(t, returning)
		s.listeners[0].Lose()
		s.HostLink.Down.Store(true) // calls resume before the watch does
		s.HostLink.Drop()
		time.Sleep(2 * time.Minute)
		s.expectSuccess()
	})
}

func TestReturningCallerSkipsTheBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newLossyService(t, returning)
		links := []*donatest.LossyListener{s.listeners[0], s.HostLink}
		for _, l := range links {
			l.Down.Store(true)
			l.Drop()
		}
		time.Sleep(20 * time.Minute) // the backoff grows to 2 min, and the channel does not go idle
		service := s.Client.Service("checkout")
		changed := service.Changed()
		for _, l := range links {
			l.Down.Store(false)
		}
		for ; service.Status().Stale; changed = service.Changed() {
			<-changed
		}
		synctest.Wait()
		s.expectSuccess()
	})
}

func TestRestartOfAHostKeepsTheConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newLossyService(t, returning)
		s.HostLink.Lose() // over an in-memory connection, the caller gets EOF
		time.Sleep(2 * time.Minute)
		s.expectSuccess()
		if hosts, endpoints := s.HostLink.Accepted.Load(), s.listeners[0].Accepted.Load(); hosts != 2 || endpoints != 1 {
			t.Errorf("%d connections to the host and %d to the endpoint, want 2 and 1", hosts, endpoints)
		}
	})
}
