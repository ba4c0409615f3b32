//go:build linux

package sidecar

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/net/websocket"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

func (s *system) expectClosed(conn net.Conn) {
	s.Helper()
	if _, err := io.ReadAll(conn); errors.Is(err, os.ErrDeadlineExceeded) {
		s.Error("the connection has stayed open")
	}
}

func TestANewServiceServesOnlyItsHealthChecksInPlaintext(t *testing.T) {
	s := newSystem(t)
	var probed atomic.Bool
	_, app := s.serveHTTP(func(w http.ResponseWriter, r *http.Request) {
		if r.RequestURI == "/ready?deep=1" {
			probed.Store(true)
		}
		_, _ = io.WriteString(w, "private")
	})
	_, address := s.secure("pay", "--health /", app)
	url := "http://" + address
	s.expect(get(url+"/"), "200")
	for _, path := range []string{"/orders", "/?action=delete", "/ready?deep=1"} {
		if got := get(url + path); !strings.HasPrefix(got, "403 pay requires mTLS") {
			t.Errorf("%s returns %q", path, got)
		}
	}
	if got := send(direct, http.MethodPost, url+"/", "order"); !strings.HasPrefix(got, "403") {
		t.Errorf("a POST returns %q", got)
	}

	s.dona(`policy set pay --probe http --probe-config {"path":"/ready?deep=1","allow":["loopback"]}`)
	systest.Until(t, "the host's health check to reach the application", probed.Load)
	s.expect(get(url+"/ready?deep=1"), "200")
	s.awaitResponse(url+"/ready?deep=2", "403")
}

// The callers cannot reach the host, so they keep their routes, and only the servers enforce the change.
func TestServersCloseTheConnectionsOfAnExcludedCaller(t *testing.T) {
	t.Parallel()
	for name, exclude := range map[string]func(*system){
		"sharing": func(s *system) {
			s.dona("share set pay --consumer billing --force")
			s.dona("share set db --consumer billing --force")
		},
		"revocation": func(s *system) { s.dona("svid revoke svc/web --reason stolen") },
	} {
		t.Run(name, func(t *testing.T) {
			s := newSystem(t)
			mux := http.NewServeMux()
			mux.HandleFunc("/", describeRequest)
			mux.Handle("/socket", websocket.Handler(func(conn *websocket.Conn) { _, _ = io.Copy(conn, conn) }))
			_, app := s.serveHTTP(mux.ServeHTTP)
			s.secure("pay", "", app)
			s.secure("db", "--tcp", s.serveTCP(greetAndEcho("db")))
			s.dona("share set db --consumer web,billing")
			link, pay := s.Relay(s.cluster.Hosts[0].GRPC), s.Address()
			_, db := s.caller("web", "tcp:db", fmt.Sprintf("--call pay=%s --host %s", pay, link.Address))
			_, billingDB := s.caller("billing", "tcp:db", "")
			session, other := s.session(db, "db"), s.session(billingDB, "db")
			s.awaitResponse("http://"+pay, "200")
			config, err := websocket.NewConfig("ws://"+pay+"/socket", "http://"+pay)
			s.Must(err)
			socket, err := websocket.NewClient(config, s.dial(pay))
			s.Must(err)

			link.Impair(systest.Impairment{Drop: true}, systest.Impairment{Drop: true})
			exclude(s)
			s.expectClosed(session)
			s.expectClosed(socket)
			if name, _, err := s.greeting(db); err == nil {
				t.Errorf("a new connection has reached %s", name)
			}
			if got := get("http://" + pay); strings.HasPrefix(got, "200") {
				t.Errorf("a new request returns %q", got)
			}
			var echo string
			_, _ = fmt.Fprintln(other, "still")
			_, _ = fmt.Fscanln(other, &echo)
			s.expect(echo, "still")
		})
	}
}

func TestForbiddingPlaintextEndsItsConnections(t *testing.T) {
	s := newSystem(t)
	_, app := s.serveHTTP(websocket.Handler(func(conn *websocket.Conn) { _, _ = io.Copy(conn, conn) }).ServeHTTP)
	s.start("register", "pay", "--variant v1 --address %s", app).Stop(systest.Patience)
	s.dona("policy set pay --plaintext=true")
	_, address := s.secure("pay", "", app)
	config, err := websocket.NewConfig("ws://"+address, "http://"+address)
	s.Must(err)
	socket, err := websocket.NewClient(config, s.dial(address))
	s.Must(err)
	s.UntilPrinted("PLAINTEXT CALLER", "dona status pay")

	s.MustPrint(systest.ExitRefused, "callers of pay: 127.0.0.1 (plaintext)", "dona policy set pay --plaintext=false")
	s.MustPrint(0, "pay now rejects plaintext from 127.0.0.1", "dona policy set pay --plaintext=false --force")
	s.expectClosed(socket)
	s.awaitResponse("http://"+address, "403 pay requires mTLS")
}

func TestRequestsFailOverWhileAnApplicationIsNotListening(t *testing.T) {
	s := newSystem(t)
	name := func(text string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, text) }
	}
	first, app := s.serveHTTP(name("first"))
	s.secure("pay", "--health-interval 1h", app) // so that it stays registered
	_, app = s.serveHTTP(name("second"))
	s.secure("pay", "", app)
	_, local := s.caller("web", "pay", "")
	url := "http://" + local
	s.awaitResponse(url, "200 first")
	s.awaitResponse(url, "200 second")

	s.Must(first.Close())
	for range 40 {
		s.expect(get(url), "200 second")
	}
	// That caller has ejected the endpoint by now, so another one has to send the writes.
	_, local = s.caller("billing", "pay", "")
	for range 200 {
		s.expect(send(direct, http.MethodPost, "http://"+local, "order"), "200 second")
	}
}

func TestInvalidFlags(t *testing.T) {
	s := newSystem(t)
	register := "dona register pay --variant v1 --address 127.0.0.1:1 --identity " + s.identity("pay") + " "
	for flags, want := range map[string]string{
		"--call db":                          "requires a port, such as --call db=8001",
		"--call db=1 --call tcp:db=2":        "names db twice",
		"--call db=0.0.0.0:8001":             "must listen on loopback",
		"--call db=":                         "must be followed by =PORT",
		"--call udp:db=1":                    `"udp:db"`,
		"--mtls":                             "requires --app-address",
		"--mtls --app-address db.example:1":  "must be on this machine",
		"--mtls --app-address 127.0.0.1:1":   "must differ from --address",
		"--app-address 127.0.0.1:2":          "requires --mtls",
		"--own-mtls --mtls --app-address :2": "cannot be combined",
	} {
		s.MustPrint(2, want, register+flags)
	}
	s.MustPrint(2, "set --identity", "DONA_IDENTITY= dona run pay --variant v1 --mtls -- true")
	s.MustPrint(1, "--call db: listen tcp", register+"--call db="+s.serveTCP(func(net.Conn) {}))
}
