package mtls_test

import (
	"errors"
	"io"
	"net/http"
	"testing"

	"google.golang.org/grpc/metadata"

	"github.com/dodona-project/dodona/internal/testing/donatest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// RegisterEndpoint records the people in the heartbeats.
func (w *world) RegisterEndpoint(stream donav1.ControlPlane_RegisterEndpointServer) error {
	if err := stream.SendHeader(metadata.Pairs("dona-lease-id", "lease")); err != nil {
		return err
	}
	for {
		beat, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return stream.SendAndClose(&donav1.RegisterAck{})
		}
		if err != nil {
			return err
		}
		for person := range beat.AdmittedPeople {
			w.people.Store(person, nil)
		}
	}
}

// serveRegistered starts an mTLS server of pay that sends heartbeats.
func (w *world) serveRegistered(config dona.ServerConfig) {
	listener, client := w.listen(), w.dial(w.ca.Source("/svc/pay"))
	if w.protocol == grpcProtocol {
		w.serveGRPC(client, listener, &config)
	} else {
		w.serveHTTP(client, listener, &config)
	}
	address := listener.Addr().String()
	w.register("pay", address)
	registration, err := client.Register(w.Context(), dona.OwnEndpoint{Service: "pay", ID: "a", Address: address, Variant: "v1"})
	w.must(err)
	w.must(registration.Wait(w.Context()))
}

func (w *world) person(name string) *caller {
	return w.callerWith(w.ca.Source("/"+name), dona.WithMTLS())
}

func (w *world) hasReported(person string) bool {
	_, found := w.people.Load(person)
	return found
}

func TestServerAdmitsOnlyThePeopleThatItsRuleNames(t *testing.T) {
	forEachProtocol(t, func(w *world) {
		w.share("*", "person/alice", "admin/carol", "bob")
		w.serveRegistered(dona.ServerConfig{UnitFrom: []string{"*"}})
		alice := w.person("person/alice")
		alice.await("caller=person/alice ")
		w.expect(alice.request("chosen", http.MethodPost, "/test.Service/Call"), "caller=person/alice unit= ")
		w.handled.Store(0)
		strangers := []string{"person/bob", "admin/bob", "admin/alice", "person/carol"}
		for _, name := range strangers {
			w.person(name).expect(w.forbidden() + "pay is not shared with " + name)
		}
		if n := w.handled.Load(); n != 0 {
			w.Errorf("%d rejected calls have reached the handler", n)
		}
		w.person("admin/carol").expect("caller=admin/carol ")
		donatest.Until(w, "the heartbeats have both", func() bool { return w.hasReported("person/alice") && w.hasReported("admin/carol") })
		for _, name := range strangers {
			if w.hasReported(name) {
				w.Errorf("%s is reported as admitted", name)
			}
		}

		_, waitForStream, err := alice.open(w.Context(), http.MethodGet, "/test.Service/Stream")
		w.must(err)
		w.share("*", "admin/carol")
		if waitForStream() == nil {
			w.Error("the stream has ended without an error")
		}
		w.share("person/alice")
		w.caller("alice", dona.WithMTLS()).await(w.forbidden() + "pay is not shared with alice")
	})
}

func TestServerWithoutHeartbeatsAdmitsNoPerson(t *testing.T) {
	forEachProtocol(t, func(w *world) {
		w.share("*", "person/alice")
		w.serve(dona.ServerConfig{})
		w.person("person/alice").expect(w.forbidden() + "this server of pay registers no endpoint")
	})
}
