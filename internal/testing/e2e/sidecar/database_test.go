//go:build linux

package sidecar

import (
	"io"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestOnlyAnOperatorSwitchesADatabase(t *testing.T) {
	s := newSystem(t)
	first, _ := s.secure("db", "--tcp --id first --drain-timeout 1s", s.serveTCP(greetAndEcho("first")))
	s.secure("db", "--tcp --id second", s.serveTCP(greetAndEcho("second")))
	s.dona("share set db --consumer pay")
	_, local := s.caller("pay", "tcp:db", "")
	expectOnly := func(want string) {
		t.Helper()
		for range 20 {
			name, _, _ := s.greeting(local)
			s.expect(name, want)
		}
	}
	s.session(local, "first")
	expectOnly("first")

	first.Stop(systest.Patience)
	expectOnly("")
	s.Must(first.Start())
	pooled := s.session(local, "first")

	s.dona("policy set db --primary second")
	s.expectClosed(pooled)
	s.session(local, "second")
	expectOnly("second")
}

func TestATCPPortNeverAcceptsPlaintext(t *testing.T) {
	s := newSystem(t)
	plain := s.start("register", "db", "--variant v1 --tcp --address %s", s.serveTCP(greetAndEcho("db")))
	plain.Stop(systest.Patience)
	_, address := s.secure("db", "--tcp", s.serveTCP(greetAndEcho("db")))
	conn := s.dial(address)
	_, _ = conn.Write([]byte{1, 0, 0, 0}) // the tunnel's request for a connection
	received, _ := io.ReadAll(conn)
	s.expect(string(received), "")
}

func TestADatabaseThatWaitsForItsSessionsStopsCleanly(t *testing.T) {
	s := newSystem(t, "node")
	s.Write("db.js", `const server = require("net").createServer(c => c.on("error", () => {}).resume().write("db\n"));
server.listen(process.env.PORT, "127.0.0.1");
process.on("SIGTERM", () => server.close());`)
	db := s.start("run", "db", "--variant v1 --tcp --mtls -- node db.js")
	s.dona("share set db --consumer pay")
	_, local := s.caller("pay", "tcp:db", "")
	pooled := s.session(local, "db")
	db.Signal(syscall.SIGTERM)
	db.ExpectExit(0)
	s.expectClosed(pooled)
}
